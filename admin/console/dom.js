// A minimal virtual DOM. patch updates only what differs, which preserves focus, selection and scroll position. Text is never parsed as HTML.

const SVG = 'http://www.w3.org/2000/svg'

const flat = nodes => nodes.flat(Infinity).filter(n => n !== undefined && n !== null && n !== false && n !== '')
const isAttributes = x => x !== null && typeof x === 'object' && !Array.isArray(x) && !x.tag

/**
 * h returns a virtual element. name is a tag with classes, such as 'td.num'. Attributes that are null or false are omitted. These are special:
 * - key identifies an element within a list.
 * - on… is a listener.
 * - value sets a field until the user edits it; bound sets a field whenever it does not have the focus.
 */
export function h(name, ...rest) {
  const [tag, ...classes] = name.split('.')
  const attributes = isAttributes(rest[0]) ? { ...rest.shift() } : {}
  if (attributes.class) classes.push(attributes.class)
  attributes.class = classes.join(' ') || null
  return { tag, attributes, children: flat(rest) }
}

/** escaped returns text as JavaScript's escape sequences. */
export const escaped = text => text.replace(/[^]/g, unit => '\\u' + unit.charCodeAt(0).toString(16).padStart(4, '0'))

/** escapeInvisible escapes characters that could hide or reorder text, as the imdgo command does. All text on the page passes through it. */
const escapeInvisible = text => String(text).replace(/(?!\n)[\p{C}\p{Zl}\p{Zp}]/gu, escaped)

/** patch updates an element's children to match a list of nodes. */
export function patch(parent, ...nodes) {
  let at = parent.firstChild
  for (const node of flat(nodes)) {
    const found = find(at, node)
    if (!found) {
      parent.insertBefore(create(node), at)
      continue
    }
    if (found === at) at = at.nextSibling
    else parent.insertBefore(found, at)
    if (found.nodeType === 1) update(found, node)
    else if (found.data !== escapeInvisible(node)) found.data = escapeInvisible(node)
  }
  while (at) {
    const next = at.nextSibling
    at.remove()
    at = next
  }
}

/** find returns the DOM node that matches a virtual node: the next sibling, or a later one with the same key. */
function find(at, node) {
  if (typeof node !== 'object') return at?.nodeType === 3 ? at : null
  const matches = el => el.node?.tag === node.tag && el.node.attributes.key === node.attributes.key
  if (!at || matches(at)) return at
  while (at && node.attributes.key !== undefined && !matches(at)) at = at.nextSibling
  return at && matches(at) ? at : null
}

function create(node) {
  if (typeof node !== 'object') return document.createTextNode(escapeInvisible(node))
  const el = node.tag === 'svg' || node.tag === 'use' ? document.createElementNS(SVG, node.tag) : document.createElement(node.tag)
  update(el, node)
  return el
}

function update(el, node) {
  const old = el.node?.attributes ?? {}
  const isNew = !el.node
  el.node = node
  const { key, value, bound, ...attributes } = node.attributes
  for (const name in old) if (!(name in node.attributes)) set(el, name, null, old[name])
  for (const name in attributes) set(el, name, attributes[name], old[name])
  patch(el, node.children)
  if (value !== undefined && value !== el.initialValue && (isNew || el.value === el.initialValue)) el.value = el.initialValue = value
  if (bound !== undefined && el !== document.activeElement && el.value !== String(bound)) el.value = bound
}

function set(el, name, value, old) {
  if (name.startsWith('on')) el[name] = value
  else if (name === 'checked') el.checked = !!value
  else if (value === old) return
  else if (name === 'style')
    el.style.cssText = value ?? '' // the content security policy forbids the attribute
  else if (value === null || value === undefined || value === false) el.removeAttribute(name)
  else el.setAttribute(name, value === true ? '' : value)
}

/** icon renders a symbol from index.html. Without a label, assistive technology ignores it. */
export const icon = (name, label) => h('svg.i', label ? { role: 'img', 'aria-label': label } : { 'aria-hidden': 'true' }, h('use', { href: '#' + name }))

export const $ = (selector, parent = document) => parent.querySelector(selector)
