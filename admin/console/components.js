// Components shared by several pages.

import { data, hasLeader, isReachable, leader, quorum, scopesOf, self, seriesOf, time, valueAt, voters } from './data.js'
import { h, icon } from './dom.js'
import { bytes, clock, int, percent, rate, duration, exactDuration, when } from './format.js'
import { describe, detailsOf, omission } from './phrases.js'
import { link, mapKey, mapTitle, selectedTime, rangeName, RANGES, state } from './state.js'

export const GUIDE = 'https://github.com/inelpandzic/imdgo/blob/main/docs/monitoring.md'
export const ICONS = { ok: 'g-ok', info: 'g-info', lock: 'g-lock', warn: 'g-warn', bad: 'g-bad' }

const RANKS = { read: 1, write: 2, admin: 3 }

/** hasRole reports whether the client has at least the given role. */
export const hasRole = role => RANKS[data.status.access] >= RANKS[role]

export const pageHeader = (title, ...text) => h('div.lead', h('h1', title), h('p', text))
export const meter = (part, kind) =>
  h('span.meter', { class: kind, 'aria-hidden': 'true' }, h('i', { style: `width:${Math.min(100, part * 100).toFixed(1)}%` }))

/** choice renders a row of links, one of which is current. Each item is a [value, text] pair. */
export const choice = (label, items, current, urlOf) =>
  h(
    'span.choice',
    { role: 'group', 'aria-label': label },
    items.map(([value, text]) => h('a', { href: urlOf(value), 'aria-current': value === current && 'true' }, text)),
  )

/** afterCrash returns how many voters would remain, and how many partitions would lack too many replicas, if members crashed now. */
export function afterCrash(members) {
  const remains = id => isReachable(id) && !members.some(m => m.node_id === id)
  return {
    liveVoters: voters().filter(m => remains(m.node_id)).length,
    lostPartitions: data.partitions.filter(p => 2 * p.holders.filter(remains).length < p.holders.length).length, // see Survives in internal/placement
  }
}

/** partitionsOf names partitions by their IDs. */
export const partitionsOf = ids => (ids.length > 1 ? 'Partitions ' : 'Partition ') + ids.join(', ')

/** safeToStop returns the severity and text of a member's "Safe to stop" cell. */
function safeToStop(m) {
  if (m.error) return [leader() ? 'warn' : 'bad', 'Check the process']
  const { liveVoters, lostPartitions } = afterCrash([m])
  const mayCrash = m.role !== 'leader' && liveVoters >= quorum() && !lostPartitions
  if (m.safe_to_stop) return ['', mayCrash ? 'Yes' : 'Yes, if graceful']
  return [data.status.health === 'ok' ? '' : leader() ? 'warn' : 'bad', 'No: ' + m.stop_blocker]
}

/** lastContact formats the time since the leader last heard from a member. Ages below 3 s are normal, and shown as a constant to avoid flicker. */
const lastContact = m => (m.last_seen_age_seconds >= 3 || m.error ? duration(Math.max(1, Math.ceil(m.last_seen_age_seconds))) : '< 3 s') + ' ago'

/** memberTable renders the members. On the Members page, actions returns each member's buttons. */
export function memberTable(actions) {
  const head = [
    'Member',
    'Safe to stop',
    'Role',
    '#Lag',
    '#Last contact',
    ...(actions ? ['#Clock'] : []),
    'Memory',
    ...(actions ? ['Version', ''] : []),
  ]
  return h(
    'table.fold',
    h(
      'thead',
      h(
        'tr',
        head.map(t =>
          h(
            'th',
            { key: t, class: [t[0] === '#' && 'num', /Clock|Version/.test(t) && 'extra'].filter(Boolean).join(' ') },
            t ? t.replace('#', '') : h('span.sr', 'Actions'),
          ),
        ),
      ),
    ),
    h(
      'tbody',
      data.members.map(m => {
        const [level, text] = safeToStop(m)
        const isUnreachable = m.error !== ''
        return h(
          'tr',
          { key: m.node_id, class: isUnreachable && 'unreachable' },
          h(
            'td.keep.named',
            h('span.dot', { class: isUnreachable ? 'off' : m.role === 'leader' && 'leads' }),
            h('b', m.name),
            m === self() && [' ', h('span.faint.nowrap', '(this node)')],
            actions && m.address !== m.name && h('small.below', m.address),
            actions && m.release && h('small.below.nowrap', 'release ', m.release),
          ),
          h(
            'td.keep.stop',
            { class: level, title: text },
            !isUnreachable && h('span.label', 'Safe to stop: '),
            actions ? text : text.replace(/[:,] .*, because.*/, ': writes would fail'),
          ),
          h('td.keep.role.nowrap', { class: isUnreachable && 'bad' }, isUnreachable ? 'unreachable' : m.role, m.state !== '' && h('small.below', m.state)),
          h('td.num.nowrap', { 'data-label': 'Lag' }, m.role === 'leader' || (isUnreachable && m.lag_entries < 100) ? '–' : m.lag_entries < 100 ? '< 100' : int(m.lag_entries)),
          h('td.num.nowrap.keep', { 'data-label': 'Last contact', class: !isUnreachable && 'optional' }, m === self() ? '–' : lastContact(m)),
          actions &&
            h('td.num.nowrap.optional.extra', isUnreachable || m === leader() ? '–' : (m.clock_offset_seconds < 0 ? '−' : '+') + duration(Math.abs(m.clock_offset_seconds))),
          h(
            'td.nowrap',
            { class: isUnreachable && 'optional' },
            isUnreachable || !m.budget_bytes ? '–' : [meter(m.used_bytes / m.budget_bytes), bytes(m.used_bytes), h('span.faint', ' of ' + bytes(m.budget_bytes))],
          ),
          actions && [h('td.optional.extra', m.version), h('td.keep.wide.num', actions(m))],
        )
      }),
    ),
  )
}

/** hitRatio returns the percentage of hits among all reads since the members started, as "imdgo maps" does. */
export const hitRatio = ({ hits, misses }) => (hits + misses ? (100 * hits) / (hits + misses) : undefined)

const recent = (name, metric, at = selectedTime()) => valueAt(seriesOf(metric, name), at)

/** readsOf and evictionsOf return a map's current rates, or undefined if it is not among the largest maps. */
export const readsOf = (m, at) =>
  scopesOf('map_hits').includes(m.name) ? (recent(m.name, 'map_hits', at) ?? 0) + (recent(m.name, 'map_misses', at) ?? 0) : undefined
const evictionsOf = m => recent(m.name, 'map_evictions')

const COLUMNS = {
  name: { title: 'Map', by: m => m.name },
  entries: { title: 'Entries', by: m => -m.entries },
  bytes: { title: 'Size', by: m => -m.bytes },
  ttl: { title: 'Expiry', by: m => -lifetimeOf(m) },
  limit: { title: 'Limit', text: true },
  policy: { title: 'When full', text: true },
  reads: { title: 'Reads', by: m => -(readsOf(m) ?? -1) },
  hits: { title: 'Hit ratio', hint: 'Of all reads since the members started', by: m => hitRatio(m) ?? 101 },
  evictions: { title: 'Evicted', by: m => -(evictionsOf(m) ?? -1) },
}

export const sortedMaps = (by = 'bytes') => {
  const f = (COLUMNS[by]?.by ? COLUMNS[by] : COLUMNS.bytes).by
  return [...data.maps].sort((a, b) => (f(a) < f(b) ? -1 : f(a) > f(b) ? 1 : a.name < b.name ? -1 : 1))
}

/** isAtLimit reports whether a map is within 2 % of one of its limits. */
export const isAtLimit = m => (m.max_entries > 0 && m.entries > 0.98 * m.max_entries) || (m.max_bytes > 0 && m.bytes > 0.98 * m.max_bytes)
export const limitsOf = m => [m.max_entries && int(m.max_entries) + ' entries', m.max_bytes && bytes(m.max_bytes)].filter(Boolean).join(', ')
export const ttlOf = m => (m.ttl_ms ? exactDuration(m.ttl_ms) : 'none')
/** lifetimeOf returns how many milliseconds an unused new entry lives, or 0 if it never expires. */
export const lifetimeOf = m => m.ttl_ms || m.max_idle_ms
export const expiryOf = m => [m.ttl_ms && ttlOf(m), m.max_idle_ms && exactDuration(m.max_idle_ms) + ' idle'].filter(Boolean).join(', ') || 'none'

/** mapTable renders the maps. Clicking a heading sorts them. */
export function mapTable(selected) {
  const by = state.q.sort ?? 'bytes'
  return h(
    'table.fold.maps',
    h(
      'thead',
      h(
        'tr',
        Object.entries(COLUMNS).map(([name, c]) =>
          h(
            'th',
            { key: name, title: c.hint, class: ['name', 'limit', 'policy'].includes(name) ? name : 'num ' + name, 'aria-sort': name === by && 'descending' },
            c.text ? c.title : h('a', { href: link(state.page, { ...state.q, sort: name }) }, c.title),
          ),
        ),
      ),
    ),
    h(
      'tbody',
      sortedMaps(by).map(m => {
        const hits = hitRatio(m)
        const reads = readsOf(m)
        const evicted = evictionsOf(m)
        return h(
          'tr',
          { key: m.name, class: m.name === selected && 'selected' },
          h(
            'td.named',
            h('a', { href: link('maps', { map: mapKey(m.name), sort: state.q.sort }) }, h('b', mapTitle(m.name))),
            m.partitioned && h('span.faint', ' partitioned'),
            m.invalidation && h('span.faint', ' invalidation'),
          ),
          h('td.num', { 'data-label': 'Entries' }, int(m.entries)),
          h('td.num.nowrap', { 'data-label': 'Size' }, bytes(m.bytes)),
          h('td.num.nowrap', { 'data-label': 'Expiry' }, expiryOf(m)),
          h('td.limit.nowrap', { 'data-label': 'Limit' }, limitsOf(m) || h('span.faint', 'none'), isAtLimit(m) && h('span.faint', ', reached')),
          h('td.policy.optional', m.policy === 'NoEviction' ? 'rejects writes' : m.policy),
          h('td.num.nowrap.reads.optional', reads === undefined ? '–' : rate(reads)),
          h('td.num.nowrap', { 'data-label': 'Hits' }, hits === undefined ? '–' : percent(hits)),
          h('td.num.nowrap', { 'data-label': 'Evicted' }, evicted === undefined ? '–' : rate(evicted)),
        )
      }),
    ),
  )
}

/** levelOf returns an event's severity. Audit events are logged as warnings so that the default logger keeps them, but they are not problems. */
export const levelOf = e => (e.level === 'error' ? 'bad' : e.level === 'warn' && !e.details?.actor ? 'warn' : 'info')

/** eventRow renders an event, or a group of identical ones. Without details, it takes one line. */
export function eventRow(group, details, id) {
  const [e, ...more] = group
  const level = levelOf(e)
  const [subject, text] = describe(e)
  const key = e.time + e.name + e.node_id + e.text
  const omitted = omission(group)
  return [
    omitted && h('li.omitted', { key: 'after ' + key }, omitted),
    h(
      'li',
      { key, id, class: Math.abs(e.at - Number(state.q.at)) < 3000 && 'near' },
      h('time', { title: clock(e.at) }, when(e.at, time())),
      h('span', { class: level }, icon(ICONS[level], { info: 'note', warn: 'warning', bad: 'error' }[level])),
      h('span.what', { title: e.text }, h('b', subject), text, more.length > 0 && h('span.faint', ` (${more.length + 1} times)`)),
      details && [h('span.more', !more.length && detailsOf(e)), h('code', e.name)],
    ),
  ]
}

/** rangeBar renders the selected time and the range controls. */
export function rangeBar(title) {
  const at = selectedTime()
  return h(
    'div.bar',
    h('h2', at ? 'At ' + clock(at) : title),
    state.q.at
      ? [
          state.page !== 'events' && h('a.button', { href: link('events', { at: state.q.at }) }, 'Nearby events'),
          h('a.button', { href: link(state.page) }, 'Back to now'),
        ]
      : state.page === 'overview' && !at && h('span.faint.hint', 'Hover to inspect a time in all plots, click to pin it'),
    h(
      'span.right',
      choice(
        'Time range',
        Object.entries(RANGES).map(([k, r]) => [k, r.label]),
        rangeName(),
        k => link(state.page, { ...state.q, range: k }),
      ),
    ),
  )
}

/** emptyState replaces a page's maps if there are none. */
export function emptyState() {
  if (!hasLeader()) return h('div.empty', h('h1', 'No maps are known'), h('p', 'This member has no leader, so it cannot tell what the cluster stores.'))
  return h(
    'div.empty',
    h('h1', 'Nothing is stored yet'),
    h('p', 'The cluster is ready. A map appears here when a program opens it and writes to it:'),
    h(
      'pre',
      { tabindex: 0 },
      'sessions, err := imdgo.OpenMap[string, Session](cache, "sessions",\n    imdgo.TTL(30*time.Minute))\nerr = sessions.Set(ctx, "s-1", Session{User: "Ada"})',
    ),
  )
}
