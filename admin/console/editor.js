// The forms that edit and create an entry. Another client may write the entry at any time, so a save is conditional on the version that the user saw.

import { call, explain, isMissing, readEntry, sentence } from './api.js'
import { leader } from './data.js'
import { confirm, toast } from './dialog.js'
import { $, h } from './dom.js'
import { parseDuration, versionText } from './format.js'
import { colored, syntaxError, hex, indent } from './json.js'
import { ttlOf } from './components.js'
import { redraw } from './redraw.js'
import { entryParams, go, state } from './state.js'

const edits = new Map() // the open editors by the id of their entry: { version, text, ttl, deadline, loss, error, conflict, isSaving }
let creation = {} // the form for a new entry: { error, isSaving }

export const isEditing = entry => edits.has(entry.id)

export function startEdit(entry) {
  edits.set(entry.id, { version: entry.version, text: indent(entry.json), ttl: '', error: '' })
  redraw()
  setTimeout(() => $('#value')?.focus())
}

function closeEditor(entry, message) {
  edits.delete(entry.id)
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

/** ttlField renders the expiry, which a map with MaxIdle does not let anyone choose. */
const ttlField = (key, m, keepsTTL, text, oninput) =>
  !m.max_idle_ms &&
  h(
    'div.form',
    { key },
    h('label', { for: 'new-ttl' }, 'Expires in'),
    h('input', { id: 'new-ttl', placeholder: keepsTTL ? 'unchanged' : defaultTTL(m), autocomplete: 'off', value: text, oninput }),
  )

const defaultTTL = m => (m.ttl_ms ? ttlOf(m) + ' (map default)' : 'never')

/** progress renders the state of a form's last save. */
const progress = form => [
  h('p.bad', { role: 'alert' }, form.error),
  h('p.dim', { role: 'status' }, form.isSaving && (leader() ? 'Saving…' : 'Saving… The cluster has no leader, so the member is waiting for one.')),
]

/** lossOf says why the entry of an edit is missing. It decides once, because a deleted entry's expiry passes too. */
const lossOf = edit => (edit.loss ??= performance.now() >= edit.deadline ? 'The entry has expired.' : 'The entry was deleted or evicted.')

/** editor renders the form for an entry that is being edited. changed is called after a write. */
export function editor(entry, m, changed) {
  const edit = edits.get(entry.id)
  const { conflict, isSaving: disabled } = edit
  if (entry.version) edit.deadline = entry.deadline
  if (entry.version && conflict?.version !== null) edit.loss = undefined
  const isOutdated = entry.version !== undefined && entry.version !== edit.version
  const keepsTTL = !!(conflict ?? edit).version && !m.max_idle_ms // with MaxIdle, a write counts as a use
  const save = () =>
    submit(edit, async () => {
      const input = readForm()
      // A program may rewrite the entry faster than the user can read it, so overwriting applies to its latest version.
      if (conflict?.version) edit.conflict = await readConflict(entry.at)
      if (conflict?.version && !edit.conflict.version) return // a deleted entry must not return unasked
      try {
        await put(entry.at, input, (edit.conflict ?? edit).version, keepsTTL)
      } catch (e) {
        if (e.status !== 412) throw e
        edit.conflict = await readConflict(entry.at)
        return
      }
      closeEditor(entry, 'Saved.')
      changed()
    })
  const note = conflict
    ? [
        h('b', 'Not saved.'),
        conflict.version
          ? ` Another client wrote version ${versionText(conflict.version)} after you opened version ${versionText(edit.version)}. Your edits are preserved below.`
          : ` ${lossOf(edit)} Your edits are preserved below.`,
      ]
    : entry.isMissing
      ? lossOf(edit)
      : isOutdated
        ? `Another client changed this entry to version ${versionText(entry.version)}. You are editing version ${versionText(edit.version)}.`
        : `Saving succeeds only if the entry is still at version ${versionText(edit.version)}.`
  return [
    h('p.note', { class: conflict ? 'bad' : isOutdated && 'warn', role: 'status' }, note),
    conflict?.version && [h('h3', 'Current value'), h('pre.value', { tabindex: 0 }, conflict.json ? colored(conflict.json) : hex(conflict.octets)), h('h3', 'Your value')],
    field(entry.id, edit.text, e => {
      edit.text = e.target.value
    }),
    ttlField(entry.id + ' ttl', m, keepsTTL, edit.ttl, e => {
      edit.ttl = e.target.value
    }),
    progress(edit),
    h(
      'div.actions',
      conflict
        ? [
            h('button.button.danger', { onclick: save, disabled }, conflict.version ? 'Overwrite the current value' : 'Save as a new entry'),
            conflict.version && h('button.button', { onclick: () => closeEditor(entry, 'Your value was discarded.'), disabled }, 'Discard your value'),
          ]
        : h('button.button.primary', { onclick: save, disabled }, 'Save'),
      h('button.button.quiet', { onclick: () => closeEditor(entry), disabled }, 'Cancel'),
    ),
  ]
}

/** creator renders the form for a new entry. changed is called after a write. */
export function creator(m, { blocker, warning } = {}, changed) {
  if (blocker) return h('p.note', 'You cannot add an entry to this map. ', sentence(blocker))
  if (!$('#new-key')) creation = {}
  const form = creation
  const save = async () => {
    const keyInput = $('#new-key')
    const key = keyInput.value
    try {
      await put({ map: m.name, key }, readForm(), null, false)
    } catch (e) {
      throw e.status === 412 ? new Error('Not saved: the key already exists.') : e
    }
    if (keyInput.isConnected) go('entries', entryParams(m, state.q.prefix, { key }))
    changed()
    return warning ? 'Saved, but your program may not see the entry.' : 'Saved.'
  }
  return h(
    'form',
    {
      onsubmit: event => {
        event.preventDefault()
        const key = $('#new-key').value
        if (key.trim()) submit(form, async () => toast(await save()))
        else confirm({ title: 'Save with a blank key?', text: [key ? 'The key consists only of white space.' : 'The key is empty.'], button: 'Save', act: save })
      },
    },
    h('div', warning && h('p.note.warn', sentence(warning))),
    h('div.form', h('label', { for: 'new-key' }, 'Key'), keyField(m)),
    field('new', ''),
    ttlField('new ttl', m, false, ''),
    h('p.faint', 'The value must be a quoted string, a number, true or false.'),
    progress(form),
    h('div.actions', h('button.button.primary', { disabled: form.isSaving }, 'Save')),
  )
}

/** submit runs save, unless the form is already being saved. If the user has left the form, an error becomes a toast. */
async function submit(form, save) {
  if (form.isSaving) return
  const input = $('#value')
  form.isSaving = true
  form.error = ''
  redraw()
  try {
    await save()
  } catch (e) {
    form.error = explain(e)
    if (!input.isConnected) toast(form.error)
  }
  form.isSaving = false
  redraw()
}

/** readForm must run before a save waits, because the user may then open another entry's form. */
const readForm = () => ({ text: $('#value').value, ttl: $('#new-ttl')?.value.trim() ?? '' })

/** put writes a form's value. version is the expected version, or null if the entry must not exist. */
async function put(at, { text, ttl }, version, keepsTTL) {
  const invalid = syntaxError(text)
  if (invalid) throw new Error('Not saved: invalid JSON: ' + invalid)
  let ms = parseDuration(ttl)
  if (ttl && ms === undefined) throw new Error(`Not saved: “${ttl}” is not a duration. Enter a duration such as 30 min, or never.`)
  if (!ttl && keepsTTL) ms = await remainingTTL(at)
  await call('set', at, { ttl_ms: ms, ...(version ? { if_version: version } : { if_absent: true }) }, text)
}

/** remainingTTL returns an entry's TTL in milliseconds, or 0 for none. The displayed one may be old, and a new expiry keeps the version. */
async function remainingTTL(at) {
  try {
    return (await call('get', at, { format: 'none', linearizable: true })).json.ttl_ms ?? 0
  } catch (e) {
    if (isMissing(e)) return undefined // the write reports the conflict
    throw new Error('Not saved. ' + explain(e))
  }
}

/** readConflict fetches the entry that another client wrote. If it was deleted, the conflict has no version. */
async function readConflict(at) {
  try {
    return await readEntry(at, { linearizable: true })
  } catch (e) {
    if (isMissing(e)) return { version: null }
    throw new Error('Not saved: another client changed the entry. ' + explain(e))
  }
}
