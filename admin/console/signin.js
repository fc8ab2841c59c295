// Signing in with a token, and out again.

import { forgetToken, getToken, sentence, setToken } from './api.js'
import { data, poll } from './data.js'
import { $, h } from './dom.js'
import { redraw } from './redraw.js'

async function signIn(event) {
  event.preventDefault()
  setToken($('#token').value.trim())
  await poll()
  redraw()
}

function signOut() {
  forgetToken()
  location.reload() // discards everything that the token has read
}

/** refusal explains why the member has refused the token. */
function refusal({ problem, token }) {
  if (!token) return null
  if (problem.status !== 401) return sentence(problem.message)
  return /^[\p{Quotation_Mark}`]/u.test(token) ? 'This token is not valid. Enter it without the quotes.' : 'This token is not valid.'
}

export const signInForm = () =>
  h(
    'form.empty',
    { onsubmit: signIn },
    h('h1', 'Sign in'),
    h('p', 'Each line of the token file has the form role:token. Enter the part after the colon. The browser forgets the token when you close this tab.'),
    h(
      'div.actions',
      h('input.grow', { id: 'token', type: 'password', 'aria-label': 'Token', autocomplete: 'off', value: '' }),
      h('button.button.primary', 'Sign in'),
    ),
    h('p.bad', { role: 'alert' }, refusal(data.authError)),
  )

/** account renders the token's role, and the button that signs out. */
export const account = () =>
  getToken() &&
  h(
    'div.account',
    data.status && !data.authError && h('span.faint', data.status.access + ' role'),
    h('button.button.quiet.tiny', { onclick: signOut }, 'Sign out'),
  )
