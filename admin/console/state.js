// The address has the state of the page, so that a link shows a colleague the same. It never has a secret.

export const PAGES = ['Overview', 'Members', 'Partitions', 'Maps', 'Entries', 'Events', 'Health']

/** RANGES has the time that the plots show in seconds, the length of a period, and the distance between two times on the axis. */
export const RANGES = {
  '5m': { label: '5 min', seconds: 300, step: 1, tick: 60 },
  '15m': { label: '15 min', seconds: 900, step: 3, tick: 300 },
  '1h': { label: '1 h', seconds: 3600, step: 10, tick: 600 },
}

export const state = {
  page: 'overview',
  q: {}, // the parameters in the address
  hover: 0, // the moment under the pointer, in milliseconds since 1970
  paused: 0, // since when the page stands still
  age: 3600, // of the member's history, in seconds
}

/** link returns the address of a page. The time range stays as it is. */
export function link(page, parameters = {}) {
  const q = new URLSearchParams()
  for (const [name, value] of Object.entries({ range: state.q.range, ...parameters }))
    if (value !== undefined && value !== null && (value !== '' || name === 'key')) q.set(name, value)
  return '#' + page + (q.size ? '?' + q : '')
}

export const go = (page, parameters) => {
  location.hash = link(page, parameters)
}

/** replace changes the address without a new entry in the browser's history. */
export function replace(page, parameters) {
  history.replaceState(null, '', link(page, parameters))
  read()
}

/** read takes the state from the address, and reports whether it names another thing than before. */
export function read() {
  const [page, query] = location.hash.slice(1).split('?')
  const before = [state.page, state.q.map, state.q.key].join('\n')
  state.page = PAGES.some(p => p.toLowerCase() === page) ? page : 'overview'
  state.q = Object.fromEntries(new URLSearchParams(query))
  return before !== [state.page, state.q.map, state.q.key].join('\n')
}

/** rangeName returns the name of the range. Without a choice, that is the shortest one with the whole history of the member. */
export const rangeName = () =>
  Object.hasOwn(RANGES, state.q.range ?? '') ? state.q.range : (Object.keys(RANGES).find(name => RANGES[name].seconds > state.age) ?? '1h')
export const range = () => RANGES[rangeName()]

/** moment returns the moment that all plots show, 0 for the present. */
export const moment = () => state.hover || Number(state.q.at) || 0

/** mapKey and mapOf translate between the name of a map and the parameter map, which is never empty. */
export const mapKey = name => (name === '' ? '~default' : name.startsWith('~') ? '~' + name : name)
export const mapOf = parameter =>
  parameter === undefined ? undefined : parameter === '~default' ? '' : parameter.startsWith('~~') ? parameter.slice(1) : parameter
export const mapTitle = name => name || 'default map'
