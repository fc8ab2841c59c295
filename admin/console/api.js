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

/** readEntry fetches an entry. Its value, the response's last field, is kept as text, because JavaScript would round large numbers. */
export async function readEntry(at, options = {}) {
  const { json, text: all } = await call('get', at, options)
  const text = 'value' in json ? all.slice(all.indexOf(',"value":') + 9, all.lastIndexOf('}')) : undefined
  const octets = text === undefined ? Uint8Array.from(atob(json.stored), c => c.charCodeAt(0)) : new TextEncoder().encode(text)
  return { version: json.version, text, octets, size: octets.length }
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
