// Invalidating a tag, or a key of an invalidation map.

import { call, post } from './api.js'
import { hasRole } from './components.js'
import { confirm } from './dialog.js'
import { $, h } from './dom.js'
import { visible } from './format.js'
import { keyTitle, mapTitle } from './state.js'

const field = (label, id, value) => h('label', label, h('input.mono', { id, value, autocomplete: 'off', spellcheck: 'false' }))

/** typed returns a field's text. An invalidation succeeds even if nothing matches, so a stray character would go unnoticed. */
function typed(id) {
  const text = $('#' + id).value
  if (/^\s|\s$|\p{C}/u.test(text)) throw new Error(`Remove the invisible characters from “${visible(text)}”. If they belong to the ${id}, use the imdgo command.`)
  return text
}

/** tagButton renders the control that invalidates a tag. changed is called afterwards. */
export const tagButton = changed => hasRole('write') && h('button.link', { onclick: () => invalidateTag(changed) }, 'Invalidate a tag…')

const invalidateTag = changed =>
  confirm({
    title: 'Invalidate a tag?',
    text: ['This removes the entries that have the tag, in all maps and on all members.'],
    fields: field('Tag', 'tag', ''),
    button: 'Invalidate',
    danger: true,
    async act() {
      const tag = typed('tag')
      if (!tag) throw new Error('Enter a tag.')
      const { json } = await post('v1/tags:invalidate', { body: JSON.stringify({ tags: [tag] }) })
      if (json.applied === 'pending')
        throw new Error('The invalidation is still pending. This member keeps retrying it, and others may serve the entries until then. It is safe to try again.')
      changed?.()
      return `Removed all entries with the tag ${visible(tag)}, if there were any.`
    },
  })

/** invalidateKey removes a value from all members. A tracking key holds at most 32 characters of the program's key. */
export const invalidateKey = ({ map, key: trackingKey }, changed) =>
  confirm({
    title: `Invalidate a key of ${mapTitle(map)}?`,
    text: ['This removes the key’s value from all members. Enter the whole key, as your program uses it.'],
    fields: field('Key', 'key', trackingKey.match(/^(.{0,31})#[0-9a-f]{16}$/u)?.[1] ?? ''),
    button: 'Invalidate',
    danger: true,
    async act() {
      const key = typed('key')
      if (!key && !trackingKey.startsWith('#')) throw new Error('Enter a key.')
      await call('delete', { map, key }, {})
      changed()
      return `Invalidated ${keyTitle(key)}.`
    },
  })
