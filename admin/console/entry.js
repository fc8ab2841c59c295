// The entry viewer and editor. Another client may write the entry at any time, so saves and deletes are conditional on the version that the user saw.

import { call, explain } from './api.js'
import { data, serverTime } from './data.js'
import { confirm, toast } from './dialog.js'
import { $, h } from './dom.js'
import { bytes, clock, parseDuration, duration } from './format.js'
import { colored, syntaxError, hex, indent } from './json.js'
import { choice, expiryOf, hasRole, ttlOf } from './components.js'
import { redraw } from './redraw.js'
import { go, link, mapKey, state } from './state.js'

const MAX_DISPLAYED = 4096 // bytes
const MAX_EDITABLE = 65536 // bytes; longer values are impractical in a text field

let entry = {} // the displayed entry: { id, at, checked, version, expiry, editable, size, text, octets, error, isMissing }
const edits = new Map() // the open editors by id: { id, at, version, text, error, conflict }

/** entryParams returns an entry's URL parameters. */
export const entryParams = (m, prefix, key) => ({ map: mapKey(m.name), prefix, as: state.q.as, ...key })

const isMissing = problem => problem.type === 'imdgo:not-found'

/** read fetches an entry. Its value, the response's last field, is kept as text, because JavaScript would round large numbers. */
async function read(at, options) {
  const { json, text: all } = await call('get', at, options)
  const text = 'value' in json ? all.slice(all.indexOf(',"value":') + 9, all.lastIndexOf('}')) : undefined
  const octets = text === undefined ? Uint8Array.from(atob(json.stored), c => c.charCodeAt(0)) : new TextEncoder().encode(text)
  return { version: json.version, text, octets, size: octets.length }
}

/** refresh polls the version once a second, and fetches the value only if the version has changed. */
async function refresh(e) {
  if (performance.now() - e.checked < 900) return
  e.checked = performance.now()
  try {
    const { version, ttl_ms, editable } = (await call('get', e.at, { format: 'none' })).json
    const found = version === e.version || data.status.values_hidden ? { version } : await read(e.at)
    Object.assign(e, found, { expiry: ttl_ms === null ? 0 : serverTime() + ttl_ms, editable, isMissing: false, error: '' })
  } catch (problem) {
    e.isMissing = isMissing(problem)
    e.error = e.isMissing ? '' : explain(problem)
    if (e.isMissing) e.version = undefined
  }
  if (e === entry) redraw()
}

const versionText = version => (version ? BigInt(version).toLocaleString('en-US') : 'unknown')

/** detail renders the selected entry. changed is called after a write, to reload the keys. */
export function detail(m, changed) {
  const back = h('a.button.quiet.back', { href: link('entries', { map: mapKey(m.name), prefix: state.q.prefix }) }, '‹ Keys')
  if (state.q.new !== undefined) return [back, h('h2', 'New entry'), create(m, changed)]
  if (state.q.key === undefined) return h('p.dim', 'Select a key to see its value, version and expiry.')
  const at = { map: m.name, key: state.q.key }
  const id = JSON.stringify(at)
  if (entry.id !== id) entry = { id, at }
  refresh(entry)
  const e = entry
  const title = [back, h('h2.mono', at.key || '(empty key)')]
  if (edits.has(id)) return [title, editor(edits.get(id), m, changed)]
  if (e.isMissing) return [title, h('p.dim', 'There is no such entry. It may have expired or been deleted.')]
  if (!e.version) return [title, e.error ? h('p.bad', e.error) : h('p.dim', 'Loading…')]
  const remaining = (e.expiry - serverTime()) / 1000
  return [
    title,
    h(
      'dl.facts',
      h('dt', 'Expires'),
      h('dd', e.expiry ? [clock(e.expiry), ', in ', h('b', duration(Math.max(remaining, 0)))] : 'never'),
      h('dt', 'Version'),
      h('dd', versionText(e.version)),
      e.size >= 0 && [h('dt', 'Size'), h('dd', bytes(e.size), e.text !== undefined && ' as JSON')],
    ),
    data.status.values_hidden ? h('p.note', 'Values are hidden on this console.') : value(e),
    e.error && h('p.bad', e.error),
    hasRole('write') &&
      !data.status.values_hidden &&
      !canEdit(e) &&
      h('p.faint', 'Only your program can write this value. To change it, delete the entry, and let your program reload it.'),
    hasRole('write') &&
      h(
        'div.actions',
        !data.status.values_hidden &&
          canEdit(e) &&
          h(
            'button.button',
            { onclick: () => startEdit(e), disabled: e.size > MAX_EDITABLE, title: e.size > MAX_EDITABLE ? 'This value is too long for a text field.' : null },
            'Edit',
          ),
        h('button.button', { onclick: () => expire(m, at, changed) }, 'Change expiry…'),
        h('button.button.quiet.right', { onclick: () => remove(e, changed) }, 'Delete…'),
      ),
  ]
}

const canEdit = e => e.text !== undefined && e.editable

function value(e) {
  const as = e.text === undefined ? 'hex' : (state.q.as ?? 'json')
  const part = e.octets.subarray(0, as === 'hex' ? MAX_DISPLAYED / 8 : MAX_DISPLAYED)
  const isLong = part.length < e.octets.length
  const text = as === 'hex' ? hex(part) : as === 'text' || isLong ? new TextDecoder().decode(part) : colored(e.text)
  return [
    h(
      'div.bar',
      choice(
        'Show the value as',
        e.text === undefined
          ? [['hex', 'Bytes']]
          : [
              ['json', 'JSON'],
              ['text', 'Text'],
              ['hex', 'Bytes'],
            ],
        as,
        k => link('entries', { ...state.q, as: k }),
      ),
      h('button.button.right', { onclick: () => copy(e) }, 'Copy'),
      h('button.button', { onclick: () => download(e) }, 'Download'),
    ),
    isLong && h('p.note', `Showing the first ${bytes(part.length)} of ${bytes(e.octets.length)}. Download the value to see the rest.`),
    h('pre.value', { tabindex: 0, 'aria-label': 'Value' }, text),
  ]
}

async function copy(e) {
  try {
    await navigator.clipboard.writeText(e.text ?? hex(e.octets))
    toast('Copied.')
  } catch {
    toast('The browser blocked the copy. Select the text and copy it.')
  }
}

function download(e) {
  const url = URL.createObjectURL(new Blob([e.octets]))
  Object.assign(document.createElement('a'), {
    href: url,
    download: (state.q.key || 'value').replace(/[^\w.-]+/g, '_') + (e.text === undefined ? '' : '.json'),
  }).click()
  setTimeout(() => URL.revokeObjectURL(url), 1000)
}

function startEdit(e) {
  edits.set(e.id, { id: e.id, at: e.at, version: e.version, text: indent(e.text), error: '' })
  redraw()
  setTimeout(() => $('#value')?.focus())
}

function closeEditor(edit, message) {
  edits.delete(edit.id)
  entry.checked = 0
  if (message) toast(message)
  redraw()
}

const field = (key, text, oninput) =>
  h('textarea', {
    key,
    id: 'value',
    oninput,
    rows: Math.min(18, Math.max(4, text.split('\n').length + 1)),
    'aria-label': 'Value as JSON',
    spellcheck: 'false',
    value: text,
  })
const keyField = m =>
  h('input.mono', {
    id: 'new-key',
    autocomplete: 'off',
    spellcheck: 'false',
    placeholder: m.key_type === 'struct' ? 'A JSON array, such as ["acme",42]' : '',
    value: '',
  })

const ttlField = (key, m, keeps) =>
  h(
    'div.form',
    { key },
    h('label', { for: 'new-ttl' }, 'Expires in'),
    h('input', { id: 'new-ttl', placeholder: keeps ? 'unchanged' : m.ttl_ms ? ttlOf(m) + ' (map default)' : m.max_idle_ms ? expiryOf(m) : 'never', autocomplete: 'off', value: '' }),
  )

function editor(edit, m, changed) {
  const isOutdated = entry.version !== undefined && entry.version !== edit.version
  const { conflict } = edit
  edit.keepsExpiry = !m.max_idle_ms && !entry.isMissing
  const note = conflict
    ? [
        h('b', 'Not saved.'),
        conflict.version
          ? ` Another client wrote version ${versionText(conflict.version)} after you opened version ${versionText(edit.version)}. Your edits are preserved below.`
          : ' Another client deleted the entry. Your edits are preserved below.',
      ]
    : entry.isMissing
      ? 'The entry no longer exists.'
      : isOutdated
        ? `Another client changed this entry to version ${versionText(entry.version)}. You are editing version ${versionText(edit.version)}.`
        : `Saving succeeds only if the entry is still at version ${versionText(edit.version)}.`
  return [
    h('p.note', { class: conflict ? 'bad' : isOutdated && 'warn', role: 'status' }, note),
    conflict?.version && [h('h3', 'Current value'), h('pre.value', { tabindex: 0 }, conflict.text ? colored(conflict.text) : hex(conflict.octets)), h('h3', 'Your value')],
    field(edit.id, edit.text, e => {
      edit.text = e.target.value
    }),
    ttlField(edit.id + ' ttl', m, edit.keepsExpiry),
    h('p.bad', { role: 'alert' }, edit.error),
    h(
      'div.actions',
      conflict
        ? [
            h(
              'button.button.danger',
              { onclick: () => save(edit, changed, conflict.version) },
              conflict.version ? 'Overwrite the current value' : 'Save as a new entry',
            ),
            conflict.version && h('button.button', { onclick: () => closeEditor(edit, 'Your value was discarded.') }, 'Discard your value'),
          ]
        : h('button.button.primary', { onclick: () => save(edit, changed, edit.version) }, 'Save'),
      h('button.button.quiet', { onclick: () => closeEditor(edit) }, 'Cancel'),
    ),
  ]
}

/** put writes the editor's value. version is the expected version, or null if the entry must not exist. */
async function put(at, version, keepsExpiry) {
  const text = $('#value').value
  const invalid = syntaxError(text)
  if (invalid) throw new Error('Not saved: invalid JSON: ' + invalid)
  const ttl = $('#new-ttl').value
  const ms = parseDuration(ttl)
  if (ms === undefined) throw new Error(`Not saved: “${ttl}” is not a duration. Enter a duration such as 30 min.`)
  const kept = keepsExpiry && version ? entry.expiry && Math.max(Math.round(entry.expiry - serverTime()), 1) : undefined
  await call('set', at, { ttl_ms: ttl.trim() ? ms : kept, ...(version ? { if_version: version } : { if_absent: true }) }, text)
}

async function save(edit, changed, version) {
  edit.error = ''
  try {
    await put(edit.at, version, edit.keepsExpiry)
    closeEditor(edit, 'Saved.')
    changed()
  } catch (e) {
    if (e.status === 412) await loadConflict(edit)
    else edit.error = e.status === undefined ? e.message : explain(e)
    redraw()
  }
}

/** loadConflict fetches the entry that another client wrote. If it was deleted, the conflict has no version. */
async function loadConflict(edit) {
  try {
    edit.conflict = await read(edit.at, { linearizable: true })
  } catch (e) {
    if (isMissing(e)) edit.conflict = { version: null }
    else edit.error = 'Not saved: another client changed the entry. ' + explain(e)
  }
}

let createError = ''

function create(m, changed) {
  return h(
    'form',
    {
      onsubmit: async event => {
        event.preventDefault()
        const key = $('#new-key').value
        try {
          await put({ map: m.name, key }, null)
          createError = ''
          toast('Saved.')
          go('entries', entryParams(m, state.q.prefix, { key }))
          changed()
        } catch (e) {
          createError = e.status === 412 ? 'Not saved: the key already exists.' : e.status === undefined ? e.message : explain(e)
          redraw()
        }
      },
    },
    h('div.form', h('label', { for: 'new-key' }, 'Key'), keyField(m)),
    field('new', ''),
    ttlField('new ttl', m),
    h('p.faint', 'The value must be a quoted string, a number, true or false.'),
    h('p.bad', { role: 'alert' }, createError),
    h('div.actions', h('button.button.primary', 'Save')),
  )
}

const remove = ({ at, version }, changed) =>
  confirm({
    // Delete only the version that the user saw.
    title: 'Delete this entry?',
    text: ['If another client has changed the entry, it is not deleted.'],
    button: 'Delete',
    danger: true,
    async act() {
      await call('delete', at, { if_version: version })
      entry.checked = 0
      changed()
      return 'Deleted.'
    },
  })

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
      return ms ? `The entry expires in ${duration(ms / 1000)}.` : 'The entry never expires.'
    },
  })
