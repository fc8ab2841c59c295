// Dialogs and toast messages.

import { explain } from './api.js'
import { poll } from './data.js'
import { $, h, patch } from './dom.js'
import { markSpaces, visible } from './format.js'
import { redraw } from './redraw.js'

let timer

/** toast shows a message for a few seconds. Errors normally stay in their dialog until the user closes it. */
export function toast(text) {
  patch($('#toast'), text)
  clearTimeout(timer)
  timer = setTimeout(() => {
    $('#toast').textContent = ''
  }, 5000)
}

/** open shows a dialog, and returns its element. */
function open(...content) {
  const dialog = $('#dialog')
  dialog.replaceChildren()
  patch(dialog, h('form', { method: 'dialog' }, content))
  if (!dialog.open) dialog.showModal()
  return dialog
}

/**
 * confirm explains the consequences of an action, and runs it if the user agrees. If word is set, the action is irreversible and the user must type that word. act performs the action and returns
 * the success message. If it throws an error with the property button, that becomes the label for the next try. fields are additional dialog elements.
 */
export function confirm({ title, text, word, fields, button, danger, act }) {
  const isRight = () => !word || [markSpaces, visible].some(mark => mark($('#word').value).normalize() === word.normalize())
  open(
    h('h2', title),
    text.map(t => t && h('p', t)),
    fields,
    word &&
      h(
        'label',
        'Type ',
        h('b', word),
        ' to confirm',
        word.includes('␣') && ' (␣ is a space)',
        h('input', {
          id: 'word',
          autocomplete: 'off',
          spellcheck: 'false',
          autofocus: true,
          oninput: () => {
            submit.disabled = !isRight()
          },
        }),
      ),
    h('p.bad', { role: 'alert' }),
    h(
      'div.actions',
      h('button.button', { type: 'button', autofocus: !word && !fields, onclick: () => $('#dialog').close() }, 'Cancel'),
      h('button.button', { id: 'act', class: danger ? 'danger' : 'primary', disabled: !!word }, button),
    ),
  )
  const submit = $('#act') // captured now, because a later dialog replaces the element
  $('#dialog form').onsubmit = async event => {
    event.preventDefault()
    if (submit.disabled || !isRight()) return
    submit.textContent = 'Working…'
    submit.disabled = true
    try {
      const message = await act()
      if (submit.isConnected) $('#dialog').close()
      toast(message)
      await poll()
    } catch (e) {
      if (!submit.isConnected || !$('#dialog').open) toast(explain(e))
      else patch($('#dialog [role=alert]'), explain(e))
      button = e.button ?? button
      submit.textContent = button
      submit.disabled = false
    }
    redraw()
  }
}

const KEYS = [
  ['1 to 7', 'Switch pages'],
  ['/', 'Find a key, or go to a time'],
  ['← →', 'Timeline: move one step (Shift: ten steps)'],
  ['Page ↑ ↓', 'Timeline: move one minute'],
  ['Esc', 'Back to now'],
  ['p', 'Pause or resume'],
  ['?', 'Show these shortcuts'],
]

export const help = () =>
  open(
    h('h2', 'Keyboard shortcuts'),
    h(
      'dl.facts',
      KEYS.map(([key, text]) => [h('dt', h('kbd', key)), h('dd', text)]),
    ),
    h('div.actions', h('button.button', { autofocus: true }, 'Close')),
  )
