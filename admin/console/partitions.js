import { data, hasLeader, isReachable, nameOf } from './data.js'
import { h } from './dom.js'
import { bytes, int, when } from './format.js'
import { afterCrash, pageHeader } from './components.js'

const liveReplicas = p => p.replicas.filter(isReachable).length

/** wantedReplicas includes unreachable holders, which desired_replicas leaves out. */
const wantedReplicas = p => Math.max(p.desired_replicas, p.holders.length)

/** partitions renders the Partitions page: replica placement, leaders and sizes. */
export function partitions() {
  if (!data.partitions.length) {
    if (!hasLeader()) return pageHeader('Partitions', 'This member has no leader, so it does not know the partitions.')
    return [
      pageHeader('Partitions', 'No program has opened a partitioned map.'),
      h('div.empty', h('p', 'A partitioned map is spread over the members, so it can be larger than one member’s memory. OpenPartitionedMap creates one.')),
    ]
  }
  const incomplete = data.partitions.filter(p => liveReplicas(p) < wantedReplicas(p))
  const unavailable = afterCrash([]).lostPartitions
  const text = !hasLeader()
    ? 'The cluster has no leader, so no new replicas are created. The sizes are the last known ones.'
    : unavailable
      ? `${unavailable} of ${data.partitions.length} partitions have too few reachable replicas, so their reads and writes fail. Start the missing members.`
      : incomplete.length
        ? `${incomplete.length} of ${data.partitions.length} partitions are under-replicated. Do not stop members until the cluster has restored their replicas.`
        : `All ${data.partitions.length} partitions are fully replicated.`
  const columns = data.members
  return [
    pageHeader('Partitions', text),
    h(
      'section.matrix',
      { tabindex: 0, 'aria-label': 'Partition placement' },
      h(
        'table',
        h(
          'thead',
          h(
            'tr',
            h('th.num', 'ID'),
            columns.map(m =>
              h(
                'th.center.named',
                { key: m.node_id },
                h('b', m.name),
                h('small.below', shareOf(m)),
              ),
            ),
            h('th.state', 'State'),
            h('th.num.state', 'Entries'),
            h('th.num.state', 'Size'),
          ),
        ),
        h(
          'tbody',
          data.partitions.map(p => {
            const isMeasured = p.replicas.length > 0
            return h(
              'tr',
              { key: p.id },
              h('td.num', p.id),
              columns.map(m => h('td', { key: m.node_id }, cell(p, m))),
              h(
                'td.state.nowrap',
                { class: liveReplicas(p) < wantedReplicas(p) ? 'warn' : 'faint' },
                `${liveReplicas(p)} of ${wantedReplicas(p)} replicas`,
                p.loss_count > 0 && h('small.below.warn', `lost its entries ${when(Date.parse(p.lost_at), data.now)}`),
              ),
              h('td.num.state', isMeasured ? int(p.entries) : 'unknown'),
              h('td.num.state.nowrap', isMeasured ? bytes(p.bytes) : '–'),
            )
          }),
        ),
      ),
    ),
    h('p.faint', { key: 'note' }, `Each partition has its own leader. Reported by ${nameOf(data.status.node_id)}.`),
  ]
}

/** shareOf summarizes a member's column. */
function shareOf(m) {
  if (m.error) return 'unreachable'
  const held = data.partitions.filter(p => p.holders.includes(m.node_id))
  return hasLeader() ? `leads ${held.filter(p => p.leader === m.node_id).length} of ${held.length}` : `holds ${held.length}`
}

function cell(p, m) {
  if (!p.holders.includes(m.node_id)) return h('span.cell.without', h('span.sr', 'none'))
  if (m.error) return h('span.cell.missing', 'unreachable')
  if (!hasLeader()) return h('span.cell', 'replica')
  if (!p.replicas.includes(m.node_id)) return h('span.cell.missing', 'not ready')
  return p.leader === m.node_id ? h('span.cell.leads', 'leader') : h('span.cell', 'follower')
}
