// The entry viewer. Another client may write the entry at any time, so a deletion is conditional on the version that the user saw.

import { call, decode, explain, isMissing, readEntry, sentence } from './api.js'
import { data, serverTime } from './data.js'
import { confirm, toast } from './dialog.js'
import { $, h } from './dom.js'
import { creator, editor, isEditing, startEdit } from './editor.js'
import { bytes, clock, parseDuration, duration, exactDuration, versionText } from './format.js'
import { invalidateKey } from './invalidate.js'
import { colored, hex } from './json.js'
import { choice, hasRole, ttlOf } from './components.js'
import { redraw } from './redraw.js'
import { keyTitle, link, mapKey, mapTitle, state } from './state.js'

const MAX_DISPLAYED = 4096 // bytes
const MAX_EDITABLE = 65536 // bytes; longer values are impractical in a text field

let entry = {} // the displayed entry: { id, at, checked, expiry, deadline, age_ms, tag_count, blocker, error, isMissing }, and the result of readEntry

/** refresh polls the version once a second, and fetches the value only if the version has changed. */
async function refresh(e) {
  if (performance.now() - e.checked < 900) return
  const start = performance.now()
  e.checked = start
  try {
    const { version, ttl_ms, age_ms, tag_count, edit_blocker: blocker } = (await call('get', e.at, { format: 'none' })).json
    const found = version === e.version || data.status.values_hidden ? { version } : await readEntry(e.at)
    const deadline = start + (ttl_ms ?? Infinity) // the expiry on the clock of performance.now(), which is finer
    Object.assign(e, found, { expiry: ttl_ms === null ? 0 : serverTime() + ttl_ms, deadline, age_ms, tag_count, blocker, isMissing: false, error: '' })
  } catch (problem) {
    e.isMissing = isMissing(problem)
    e.error = e.isMissing ? '' : explain(problem)
    if (e.isMissing) e.version = undefined
  }
  if (e === entry) redraw()
}

/** detail renders the selected entry. creation holds what the member has said about new keys. changed is called after a write, to reload the keys. */
export function detail(m, creation, changed) {
  const back = h('a.button.quiet.back', { href: link('entries', { map: mapKey(m.name), prefix: state.q.prefix }) }, '‹ Keys')
  if (state.q.new !== undefined) return [back, h('h2', 'New entry'), creator(m, creation, changed)]
  if (state.q.key === undefined) return h('p.dim', 'Select a key to see its value, age and expiry.')
  const at = { map: m.name, key: state.q.key }
  const id = JSON.stringify(at)
  if (entry.id !== id) entry = { id, at }
  refresh(entry)
  const e = entry
  const title = [back, h('h2.mono', keyTitle(at.key))]
  if (isEditing(e)) return [title, editor(e, m, changed)]
  if (e.isMissing) return [title, h('p.dim', 'There is no such entry. It may have expired or been deleted.')]
  if (!e.version) return [title, e.error ? h('p.bad', e.error) : h('p.dim', 'Loading…')]
  const remaining = (e.expiry - serverTime()) / 1000
  return [
    title,
    h(
      'dl.facts',
      h('dt', 'Expires'),
      h('dd', e.expiry ? [clock(e.expiry), ', in ', h('b', duration(Math.max(remaining, 0)))] : 'never'),
      h('dt', 'Age'),
      h('dd', duration(e.age_ms / 1000)),
      h('dt', 'Tags'),
      h('dd', e.tag_count || 'none'),
      h('dt', 'Version'),
      h('dd', versionText(e.version)),
      e.view && [h('dt', 'Size'), h('dd', bytes(contentOf(e).length), !e.octets && ' as JSON')],
    ),
    m.invalidation
      ? h('p.note', 'This entry only tracks a value that a member keeps in its own process.')
      : data.status.values_hidden
        ? h('p.note', 'Values are hidden on this console.')
        : value(e),
    e.error && h('p.bad', e.error),
    hasRole('write') && actions(e, m, changed),
  ]
}

function actions(e, m, changed) {
  if (m.invalidation) return h('div.actions', h('button.button', { onclick: () => invalidateKey(e.at, changed) }, 'Invalidate the key…'))
  const showsValue = !data.status.values_hidden
  const blocker = editBlocker(e)
  return [
    showsValue && blocker && h('p.faint.blocker', 'You cannot edit this entry. ', blocker),
    m.max_idle_ms > 0 && h('p.faint', 'You cannot change the expiry, because the map has MaxIdle.'),
    h(
      'div.actions',
      showsValue && !blocker && h('button.button', { onclick: () => startEdit(e) }, 'Edit'),
      !m.max_idle_ms && h('button.button', { onclick: () => expire(m, e.at, changed) }, 'Change expiry…'),
      h('button.button.quiet.right', { onclick: () => remove(e, changed) }, 'Delete…'),
    ),
  ]
}

/** editBlocker returns the reason why an entry cannot be edited, or ''. */
function editBlocker(e) {
  if (e.blocker) return sentence(e.blocker)
  if (e.json === undefined) return 'Its value has no JSON form.'
  return e.json.length > MAX_EDITABLE ? 'Its value is too long for a text field.' : ''
}

/** contentOf returns the bytes of a string or a byte slice, and the JSON of any other value. */
const contentOf = e => e.octets ?? new TextEncoder().encode(e.json)

function value(e) {
  const views = [e.json !== undefined && ['json', 'JSON'], e.json !== undefined && ['text', 'Text'], e.octets && ['hex', 'Bytes']].filter(Boolean)
  const as = views.some(([view]) => view === state.q.as) ? state.q.as : e.view
  const all = as === 'json' ? new TextEncoder().encode(e.json) : contentOf(e)
  const format = as === 'hex' ? hex : decode
  const part = all.subarray(0, as === 'hex' ? MAX_DISPLAYED / 8 : MAX_DISPLAYED)
  const isLong = part.length < all.length
  return [
    h(
      'div.bar',
      choice('Show the value as', views, as, k => link('entries', { ...state.q, as: k })),
      h('button.button.right', { onclick: () => copy(format(all)) }, 'Copy'),
      h('button.button', { onclick: () => download(e) }, 'Download'),
    ),
    isLong && h('p.note', `Showing the first ${bytes(part.length)} of ${bytes(all.length)}. Download the value to see the rest.`),
    h('pre.value', { tabindex: 0, 'aria-label': 'Value' }, as === 'json' && !isLong ? colored(e.json) : format(part)),
  ]
}

async function copy(text) {
  try {
    await navigator.clipboard.writeText(text)
    toast('Copied.')
  } catch {
    toast('The browser blocked the copy. Select the text and copy it.')
  }
}

function download(e) {
  const url = URL.createObjectURL(new Blob([contentOf(e)]))
  Object.assign(document.createElement('a'), {
    href: url,
    download: (state.q.key || 'value').replace(/[^\w.-]+/g, '_') + (e.octets ? '' : '.json'),
  }).click()
  setTimeout(() => URL.revokeObjectURL(url), 1000)
}

/** remove deletes only the version that the user saw. A program may rewrite the entry faster than anyone can confirm, so a second try has no condition. */
function remove({ at, version }, changed) {
  let condition = { if_version: version }
  confirm({
    title: 'Delete this entry?',
    text: [h('span.subject', h('b.mono', keyTitle(at.key)), ' in ', h('b', mapTitle(at.map))), 'If another client has changed the entry, you are asked again.'],
    button: 'Delete',
    danger: true,
    async act() {
      try {
        await call('delete', at, condition)
      } catch (e) {
        if (e.status !== 412) throw e
        if (e.version === '0') throw new Error('The entry no longer exists.')
        condition = {}
        throw Object.assign(new Error('Not deleted: another client has changed the entry.'), { button: 'Delete anyway' })
      }
      entry.checked = 0
      changed()
      return 'Deleted.'
    },
  })
}

const expire = (m, at, changed) =>
  confirm({
    title: 'When should the entry expire?',
    text: ['The value and the version do not change.'],
    button: 'Change',
    fields: h('label', 'Expires in', h('input', { id: 'expiry', value: m.ttl_ms ? ttlOf(m) : '1 min', autocomplete: 'off' })),
    async act() {
      const text = $('#expiry').value
      const ms = parseDuration(text)
      if (ms === undefined) throw new Error(`“${text}” is not a duration. Enter a duration such as 30 min, or never.`)
      await call('expire', at, { ttl_ms: ms })
      entry.checked = 0
      changed()
      return ms ? `The entry expires in ${exactDuration(ms)}.` : 'The entry never expires.'
    },
  })
