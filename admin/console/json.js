// JSON pretty-printing. JSON.parse would round large numbers, so the text is only tokenized.

import { h } from './dom.js'

const TOKEN = /("(?:[^"\\]|\\.)*")(\s*:)?|[{}[\],]|[^\s{}[\],":]+/g

/** tokens returns the tokens of a valid JSON text, with line breaks and indentation. */
function* tokens(text) {
  let depth = 0
  let previous = ''
  for (const [all, string, colon] of text.matchAll(TOKEN)) {
    const opens = previous === '{' || previous === '['
    if (all === '}' || all === ']') {
      depth--
      if (!opens) yield ['', '\n' + '  '.repeat(depth)]
    } else if (opens || previous === ',') yield ['', '\n' + '  '.repeat(depth)]
    if (all === '{' || all === '[') depth++
    yield string === undefined ? [/^[{}[\],]$/.test(all) ? '' : 'literal', all] : colon ? ['name', string] : ['', string]
    if (colon) yield ['', ': ']
    previous = all
  }
}

/** indent formats JSON text with one member per line. */
export const indent = text => [...tokens(text)].map(([, t]) => t).join('')

/** colored returns JSON text as syntax-highlighted elements. */
export const colored = text => [...tokens(text)].map(([kind, t]) => (kind ? h('span.' + kind, t) : t))

/** syntaxError returns the parse error of invalid JSON text, or undefined. */
export function syntaxError(text) {
  try {
    JSON.parse(text)
  } catch (e) {
    return e.message
  }
}

/** hex formats bytes as a hex dump. */
export function hex(octets) {
  let out = ''
  for (let i = 0; i < octets.length; i += 16) {
    const row = [...octets.subarray(i, i + 16)]
    out +=
      i.toString(16).padStart(4, '0') +
      '  ' +
      row
        .map(b => b.toString(16).padStart(2, '0'))
        .join(' ')
        .padEnd(49) +
      row.map(b => (b > 31 && b < 127 ? String.fromCharCode(b) : '.')).join('') +
      '\n'
  }
  return out
}
