// Requests to the management API. Paths are relative to the page, so the console works under any prefix.

const TOKEN_KEY = 'imdgo-token'

/** Problem is an API error. For a connection error, its status is 0. */
class Problem extends Error {
  constructor(status, body) {
    super(body.detail)
    Object.assign(this, body, { status })
  }
}

// The token is kept per tab, and never appears in a URL.
export const setToken = token => sessionStorage.setItem(TOKEN_KEY, token)
export const forgetToken = () => sessionStorage.removeItem(TOKEN_KEY)
export const getToken = () => sessionStorage.getItem(TOKEN_KEY)

// A member gives up after 10 s. A change waits longer, to learn why it failed and whether it was applied.
const READ_SECONDS = 10
const CHANGE_SECONDS = 15

/** utf8 returns one character for each byte of text, which is the form that headers and btoa require. */
const utf8 = text => Array.from(new TextEncoder().encode(text), octet => String.fromCharCode(octet)).join('')

const tryParse = text => {
  try {
    return JSON.parse(text)
  } catch {}
}

/**
 * request sends a request and returns the response as JSON and as text. It throws a Problem unless a member reports success: status 200 alone could be a proxy's login page.
 */
export async function request(method, path, { headers = {}, body, changes = method !== 'GET', seconds = changes ? CHANGE_SECONDS : READ_SECONDS } = {}) {
  const token = getToken()
  if (token) headers = { ...headers, Authorization: 'Bearer ' + utf8(token) }
  if (body) headers = { ...headers, 'Content-Type': 'application/json' }
  let response, text
  try {
    // After a redirect, the browser would turn a change into a GET.
    response = await fetch(path, { method, headers, body, signal: AbortSignal.timeout(seconds * 1000), cache: 'no-store', credentials: 'same-origin', redirect: 'manual' })
    text = await response.text()
  } catch (e) {
    const detail = e.name === 'TimeoutError' ? `The member did not respond within ${seconds} s.` : 'The member is unreachable.'
    throw new Problem(0, { detail, applied: changes && 'unknown' })
  }
  const { ok, status, type } = response
  const json = tryParse(text)
  if (type === 'opaqueredirect') throw new Problem(0, { detail: 'A proxy redirected the request. Reload the page.' })
  if (ok && (changes ? status === 204 || ['yes', 'pending'].includes(json?.applied) : json)) return { json, text }
  const applied = changes && (ok || status >= 500) && 'unknown'
  throw new Problem(status, { applied, ...(!ok && json?.detail ? json : { detail: `Status ${status} came from a proxy, not from the member.` }) })
}

export const get = async path => (await request('GET', path)).json
export const post = (path, options) => request('POST', path, options)

/** call sends an entry request. The map and the key are in their displayed, escaped form. value is JSON text, because JavaScript would round large numbers. */
export function call(action, { map, key }, options, value) {
  const body = JSON.stringify({ key_escaped: key, ...options }).slice(0, -1) + (value === undefined ? '' : ',"value":' + value) + '}'
  return post(`${mapPath(map)}/entries:${action}`, { body, changes: action !== 'get' && action !== 'list', seconds: options.linearizable && CHANGE_SECONDS })
}

export const isMissing = problem => problem.type === 'imdgo:not-found'

const fromBase64 = text => Uint8Array.from(atob(text), c => c.charCodeAt(0))

export const decode = octets => new TextDecoder('utf-8', { ignoreBOM: true }).decode(octets)

/** textOf returns the text that bytes encode, or undefined if they are not UTF-8 or hold control characters. */
function textOf(octets) {
  const text = decode(octets)
  return /\ufffd|(?![\t\r\n])\p{Cc}/u.test(text) ? undefined : text
}

/**
 * readEntry fetches an entry. json is its value as JSON text, if it has that form; it is cut from the response, because JavaScript would round large numbers. octets holds a string or bytes, and is
 * undefined for any other value that has a JSON form. view is the form that suits the value best.
 */
export async function readEntry(at, options = {}) {
  const { json: entry, text: all } = await call('get', at, options)
  const { version, value } = entry
  if (value === undefined) return { version, json: undefined, octets: fromBase64(entry.stored), view: 'hex' }
  const json = all.slice(all.indexOf(',"value":') + 9, all.lastIndexOf('}'))
  if (typeof value === 'string') return { version, json, octets: new TextEncoder().encode(value), view: 'json' }
  const isBytes = /^\{"base64":"[A-Za-z0-9+/]*={0,2}"\}$/.test(json) && value.base64.length % 4 === 0
  if (!isBytes) return { version, json, octets: undefined, view: 'json' }
  const octets = fromBase64(value.base64)
  const text = textOf(octets)
  if (text === undefined) return { version, json, octets, view: 'hex' }
  return { version, json: entry.text ? JSON.stringify(text) : json, octets, view: 'text' }
}

/** explain describes a failed write, and whether it may have been applied. */
export const explain = e =>
  sentence(e.message) + (e.applied === 'unknown' ? ' The change may have been applied. Check before you retry.' : '')

export function sentence(text) {
  return text && text[0].toUpperCase() + text.slice(1) + (/[.!?]$/.test(text) ? '' : '.')
}

/** base64 encodes text as unpadded base64url. */
const base64 = text => btoa(utf8(text)).replaceAll('+', '-').replaceAll('/', '_').replaceAll('=', '')

/** mapPath returns a map's path in a form that proxies do not rewrite. */
export const mapPath = name => 'v1/maps/~64-' + base64(name)
export const memberPath = id => 'v1/members/' + encodeURIComponent(id)
