import { data, leader, nameOf } from './data.js'
import { h } from './dom.js'
import { bytes, int, when } from './format.js'
import { lead } from './parts.js'

/** partitions answers: Is each partition whole, and is the load even? */
export function partitions() {
  if (!data.partitions.length) {
    return [
      lead('Partitions', 'No program has opened a partitioned map.'),
      h('div.empty', h('p', 'A partitioned map is spread over the members, so it can be larger than the memory of one. OpenPartitionedMap creates one.')),
    ]
  }
  const away = id => data.members.find(m => m.id === id)?.error !== ''
  const incomplete = data.partitions.filter(p => p.copies.filter(id => !away(id)).length < p.wanted)
  const silent = data.partitions.filter(p => p.copies.every(away)).length
  const text = !leader()
    ? 'The cluster has no leader, so the members make no new copies.'
    : silent
      ? `${silent} of ${data.partitions.length} partitions have no copy that answers. Reads and writes fail there. Start the missing members.`
      : incomplete.length
        ? `${incomplete.length} of ${data.partitions.length} partitions miss a copy. The cluster is copying them. Stop no member until all copies exist.`
        : `All ${data.partitions.length} partitions have all of their copies.`
  const columns = data.members
  return [
    lead('Partitions', text),
    h(
      'section.matrix',
      { tabindex: 0, 'aria-label': 'Which member has which partition' },
      h(
        'table',
        h(
          'thead',
          h(
            'tr',
            h('th.num', 'No.'),
            columns.map(m =>
              h(
                'th.center.named',
                { key: m.id },
                h('b', m.name),
                h(
                  'small.below',
                  m.error
                    ? 'no answer'
                    : `leads ${data.partitions.filter(p => p.leader === m.id).length} of ${data.partitions.filter(p => p.copies.includes(m.id)).length}`,
                ),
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
            const live = p.copies.filter(id => !away(id)).length
            return h(
              'tr',
              { key: p.number },
              h('td.num', p.number),
              columns.map(m => h('td', { key: m.id }, cell(p, m))),
              h(
                'td.state.nowrap',
                { class: live < p.wanted ? 'warn' : 'faint' },
                `${live} of ${p.wanted} copies`,
                p.lost > 0 && h('small.below.warn', `lost its entries ${when(Date.parse(p.lost_at), data.now)}`),
              ),
              h('td.num.state', int(p.entries)),
              h('td.num.state.nowrap', bytes(p.bytes)),
            )
          }),
        ),
      ),
    ),
    h('p.faint', { key: 'note' }, `Each partition has a leader of its own. ${nameOf(data.status.node_id)} shows them.`),
  ]
}

function cell(p, m) {
  if (!p.copies.includes(m.id)) return h('span.cell.without', h('span.sr', 'none'))
  if (m.error) return h('span.cell.without', 'no answer')
  return p.leader === m.id ? h('span.cell.leads', 'leads') : h('span.cell', 'copy')
}
