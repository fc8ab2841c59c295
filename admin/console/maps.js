import { mapPath, request } from './api.js'
import { data, nameOf } from './data.js'
import { confirm } from './dialog.js'
import { h } from './dom.js'
import { bytes, entriesOf, percent, rate } from './format.js'
import { expiryOf, hitRatio, isAtLimit, pageHeader, limitsOf, mapTable, hasRole, emptyState, readsOf, sortedMaps } from './components.js'
import { tagButton } from './invalidate.js'
import { mapPlots, plots } from './plots.js'
import { link, mapKey, mapOf, mapTitle, state } from './state.js'

/** maps renders the Maps page: memory usage, hit ratios and evictions. */
export function maps() {
  if (!data.maps.length) return emptyState()
  const selected = data.maps.find(m => m.name === mapOf(state.q.map))
  return [
    pageHeader(
      'Maps',
      `${entriesOf(total('entries'))} in ${data.maps.length} ${data.maps.length > 1 ? 'maps' : 'map'}. ${summary()} `,
      tagButton(),
    ),
    h('section', { key: 'memory', class: selected && 'behind' }, memoryUsage()),
    h('section', { key: 'table', class: selected && 'behind' }, mapTable(selected?.name)),
    selected && detail(selected),
  ]
}

const total = field => data.maps.reduce((sum, m) => sum + m[field], 0)

/** summary describes the hit ratio, and whether the cache is full. */
function summary() {
  const ratio = hitRatio({ hits: total('hits'), misses: total('misses') })
  const { entry_bytes: used, entry_budget_bytes: budget } = data.status
  const atLimit = data.maps.filter(isAtLimit).map(m => mapTitle(m.name))
  return [
    ratio !== undefined && `Since the members started, ${percent(ratio)} of reads were hits.`,
    data.problems.some(p => p.name === 'writes_rejected')
      ? 'Writes to a full map fail.'
      : budget > 0 && used > 0.97 * budget
        ? 'Memory is full, so writes evict other entries.'
        : 'Memory is not full.',
    atLimit.length > 0 && `${atLimit.join(' and ')} ${atLimit.length > 1 ? 'have reached their limits' : 'has reached its limit'}.`,
  ]
    .filter(Boolean)
    .join(' ')
}

/** memoryUsage renders this member's memory usage by map. Partitioned maps are not itemized, because they span all members. */
function memoryUsage() {
  const { used_bytes: used, budget_bytes: budget, budget_node_id, entry_bytes, entry_budget_bytes } = data.status
  const replicated = sortedMaps().filter(m => !m.partitioned && m.bytes > 0)
  const parts = replicated.slice(0, 3).map(m => [mapTitle(m.name), m.bytes])
  if (replicated.length > 3) parts.push(['other maps', replicated.slice(3).reduce((sum, m) => sum + m.bytes, 0)])
  const rest = used - parts.reduce((sum, [, size]) => sum + size, 0)
  if (rest > 0) parts.push([data.maps.some(m => m.partitioned) ? 'Raft log and partitioned maps' : 'Raft log', rest])
  const scale = Math.max(budget, used)
  const free = Math.max(0, Math.min(entry_budget_bytes - entry_bytes, budget - used)) // the remainder is reserved for the log
  return [
    h(
      'div.bar',
      h('h2', 'Memory usage'),
      h('span.dim', `${bytes(used)} of ${bytes(budget)}. The cluster uses the smallest member budget, currently that of ${nameOf(budget_node_id)}.`),
    ),
    h(
      'div.usage',
      { role: 'img', 'aria-label': parts.map(([name, size]) => name + ' ' + bytes(size)).join(', ') },
      parts.map(([, size], i) => h('i', { class: 'part' + i, style: `width:${(100 * size) / scale}%` })),
    ),
    h(
      'div.legend',
      parts.map(([name, size], i) => h('span', { class: 'part' + i }, name, ' ', h('b', bytes(size)))),
      h('span.free', 'free for entries ', h('b', bytes(free))),
    ),
  ]
}

function detail(m) {
  return h(
    'section.surface.map',
    { key: 'map ' + m.name },
    h(
      'div.bar',
      h('a.button.quiet.back', { href: link('maps') }, '‹ Maps'),
      h('h2', mapTitle(m.name)),
      h('span.dim', `keys: ${m.key_type}, values: ${m.invalidation ? 'in each process' : m.value_encoding}`),
      h('a.button.right', { href: link('entries', { map: mapKey(m.name) }) }, 'Show entries'),
      h('a.button.quiet.close', { href: link('maps', { sort: state.q.sort }) }, 'Close'),
    ),
    h(
      'div',
      h(
        'dl.facts',
        [
          ['Expiry', expiryOf(m)],
          ['Limit', m.invalidation ? 'per instance' : limitsOf(m) || 'none'],
          ['When full', m.policy],
        ].map(([name, value]) => [h('dt', name), h('dd', value)]),
      ),
      hasRole('admin') && h('button.button', { onclick: () => clear(m) }, 'Clear the map…'),
    ),
    plots(mapPlots(m.name)),
  )
}

function clear(m) {
  const reads = readsOf(m, 0)
  const path = mapPath(m.name)
  confirm({
    title: `Clear ${mapTitle(m.name)}?`,
    text: [
      ['This deletes ', h('b', entriesOf(m.entries)), '. You cannot undo this.'],
      reads > 0 ? `Until the map is repopulated, cache misses may reach your database at up to ${rate(reads)}.` : '',
    ],
    button: 'Clear',
    danger: true,
    word: mapTitle(m.name),
    async act() {
      await request('DELETE', path + '/entries', { headers: { 'X-Imdgo-Confirm': path.split('/').pop() } })
      return mapTitle(m.name) + ' is empty.'
    },
  })
}
