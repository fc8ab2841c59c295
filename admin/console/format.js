// Formatting and parsing of numbers, sizes and times. A non-breaking space keeps a number and its unit on one line.

import { escaped } from './dom.js'

const NBSP = '\u00a0'

export const int = n => Math.round(n).toLocaleString('en-US')

/** short formats a number with at most one decimal, and none from 100 up. */
const short = n => (n >= 99.95 || Number.isInteger(n) ? String(Math.round(n)) : n.toFixed(1))

export const count = n =>
  n >= 1e6 ? short(n / 1e6) + NBSP + 'M' : n >= 1e4 ? short(n / 1e3) + NBSP + 'k' : n > 0 && n < 9.95 && !Number.isInteger(n) ? n.toFixed(1) : int(n)
/** entriesOf formats an entry count. */
export const entriesOf = n => int(n) + (n === 1 ? ' entry' : ' entries')
export const versionText = version => (version ? BigInt(version).toLocaleString('en-US') : 'unknown')
export const rate = n => count(n) + '/s'
export const percent = n => (n < 100 ? Math.min(n, 99.9) : n).toFixed(1) + NBSP + '%' // 99.96 is not 100

/** markSpaces replaces the spaces that a browser would collapse. */
export const markSpaces = text => text.replace(/^ +| +$| {2,}/g, spaces => '␣'.repeat(spaces.length))

/** visible tells apart texts that would look the same. It marks each invisible character, and whatever could pass for such a mark. */
export const visible = text => markSpaces(text.replace(/[\p{C}\p{Default_Ignorable_Code_Point}\u2800␣]|(?! )\p{Z}|\\(?=u[0-9a-f]{4})/gu, escaped))

const ESCAPED = 'escaped:'

/** readableName returns a key or a map's name for display. The server percent-encodes all of it for one unprintable character, so this reverses that, unless it is not text. */
export function readableName(name) {
  if (!name.startsWith(ESCAPED)) return visible(name)
  try {
    const text = decodeURIComponent(name.slice(ESCAPED.length))
    const isUnprintable = /\p{C}|(?! )\p{Z}|\ufffd|^ | $/u.test(text)
    return visible(isUnprintable && !text.startsWith(ESCAPED) ? text : name)
  } catch {
    return visible(name) // not UTF-8
  }
}

export function bytes(n) {
  if (n < 1024) return int(n) + NBSP + 'B'
  for (const unit of ['KiB', 'MiB', 'GiB']) {
    n /= 1024
    if (n < 1023.95 || unit === 'GiB') return short(n) + NBSP + unit
  }
}

/** duration formats a number of seconds, in units from microseconds to days. */
export function duration(s) {
  if (s < 0.001) return Math.round(s * 1e6) + NBSP + 'µs'
  if (s < 1) return short(s * 1000) + NBSP + 'ms'
  if (s < 10) return short(s) + NBSP + 's'
  if (s < 60) return Math.floor(s) + NBSP + 's'
  if (s < 600) return Math.floor(s / 60) + NBSP + 'min' + (Math.floor(s % 60) ? NBSP + Math.floor(s % 60) + NBSP + 's' : '')
  if (s < 7200) return Math.floor(s / 60) + NBSP + 'min'
  return s < 172800 ? Math.floor(s / 3600) + NBSP + 'h' : Math.floor(s / 86400) + NBSP + 'days'
}

const UNITS = Object.entries({ days: 864e5, h: 36e5, min: 6e4, s: 1e3, ms: 1 })

/** exactDuration formats a setting in milliseconds without rounding, so that parseDuration reverses it. */
export function exactDuration(ms) {
  const [unit, size] = UNITS.find(([unit, size]) => ms % size === 0 && (unit !== 'days' || ms > size))
  return ms / size + NBSP + unit
}

export const zone = { local: false }
const pad2 = n => String(n).padStart(2, '0')

/** clock formats Unix milliseconds as a time of day. */
export function clock(t, seconds = true) {
  const d = new Date(t)
  const [hours, minutes] = zone.local ? [d.getHours(), d.getMinutes()] : [d.getUTCHours(), d.getUTCMinutes()]
  return pad2(hours) + ':' + pad2(minutes) + (seconds ? ':' + pad2(d.getUTCSeconds()) : '')
}

const date = t => new Date(t).toLocaleDateString('en-GB', { day: 'numeric', month: 'short', timeZone: zone.local ? undefined : 'UTC' })

/** when formats a time of day, with the date unless it is today. */
export const when = (t, now) => (date(t) === date(now) ? clock(t) : date(t) + ' ' + clock(t, false))

/** parseDuration parses text such as "1 h 30 min" into milliseconds. It returns 0 for never, and undefined for invalid text. */
export function parseDuration(text) {
  text = text.trim().toLowerCase()
  if (text === 'none' || text === 'never') return 0
  const units = { ms: 1, s: 1e3, sec: 1e3, m: 6e4, min: 6e4, h: 36e5, d: 864e5, day: 864e5, days: 864e5 }
  let sum = 0
  const rest = text.replace(/(\d+(?:\.\d+)?)\s*([a-z]+)\s*/g, (all, n, unit) => (Object.hasOwn(units, unit) ? ((sum += n * units[unit]), '') : all))
  return rest === '' && sum >= 1 ? Math.round(sum) : undefined
}
