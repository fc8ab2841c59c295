// The page's state lives in the URL fragment, so that links can be shared. It never contains a secret.

import { readableName } from './format.js'

export const PAGES = ['Overview', 'Members', 'Partitions', 'Maps', 'Entries', 'Events', 'Health']

/** RANGES holds each time range's length, sample interval and axis tick interval, in seconds. */
export const RANGES = {
  '5m': { label: '5 min', seconds: 300, step: 1, tick: 60 },
  '15m': { label: '15 min', seconds: 900, step: 3, tick: 300 },
  '1h': { label: '1 h', seconds: 3600, step: 10, tick: 600 },
}

export const state = {
  page: 'overview',
  q: {}, // the URL parameters
  hover: 0, // the time under the pointer, in Unix milliseconds
  paused: 0, // the time at which the page was paused, or 0
  age: 3600, // of the member's history, in seconds
}

/** link returns a page's URL, preserving the time range. */
export function link(page, parameters = {}) {
  const q = new URLSearchParams()
  for (const [name, value] of Object.entries({ range: state.q.range, ...parameters }))
    if (value !== undefined && value !== null && (value !== '' || name === 'key')) q.set(name, value)
  return '#' + page + (q.size ? '?' + q : '')
}

export const go = (page, parameters) => {
  location.hash = link(page, parameters)
}

/** replace changes the URL without adding a browser history entry. */
export function replace(page, parameters) {
  history.replaceState(null, '', link(page, parameters))
  read()
}

/** read loads the state from the URL. */
export function read() {
  const [page, query] = location.hash.slice(1).split('?')
  state.page = PAGES.some(p => p.toLowerCase() === page) ? page : 'overview'
  state.q = Object.fromEntries(new URLSearchParams(query))
}

/** FIRST_RANGES fit a history that would leave most of the shortest selectable range blank. */
const FIRST_RANGES = [
  { seconds: 15, step: 1, tick: 5 },
  { seconds: 30, step: 1, tick: 10 },
  { seconds: 60, step: 1, tick: 15 },
  { seconds: 120, step: 1, tick: 30 },
]

/** range returns the selected range. The default is the shortest one that covers the member's whole history. */
export const range = () =>
  Object.hasOwn(RANGES, state.q.range ?? '')
    ? RANGES[state.q.range]
    : ([...FIRST_RANGES, ...Object.values(RANGES)].find(r => r.seconds > state.age) ?? RANGES['1h'])

/** rangeName returns the key of the current range in RANGES, if it has one. */
export const rangeName = () => Object.keys(RANGES).find(name => RANGES[name] === range())

/** selectedTime returns the time that all plots show, or 0 for the current time. */
export const selectedTime = () => state.hover || Number(state.q.at) || 0

/** mapKey and mapOf convert between a map's name and the URL parameter "map", which is never empty. */
export const mapKey = name => (name === '' ? '~default' : name.startsWith('~') ? '~' + name : name)
export const mapOf = parameter =>
  parameter === undefined ? undefined : parameter === '~default' ? '' : parameter.startsWith('~~') ? parameter.slice(1) : parameter

/** entryParams returns an entry's URL parameters. */
export const entryParams = (m, prefix, key) => ({ map: mapKey(m.name), prefix, as: state.q.as, ...key })

/** mapTitle and keyTitle return a map's name and a key as the page shows them. */
export const mapTitle = name => readableName(name) || 'default map'
export const keyTitle = key => readableName(key) || '(empty key)'
