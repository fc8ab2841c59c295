import { memberPath, post, request } from './api.js'
import { memberBands } from './bands.js'
import { data, leader, quorum, nameOf, self, voters } from './data.js'
import { confirm } from './dialog.js'
import { h } from './dom.js'
import { pageHeader, hasRole, memberTable, partitionsOf, rangeBar } from './components.js'

/** members renders the Members page: roles, lag, reachability, and which members are safe to stop. */
export function members() {
  if (!data.members.length) return pageHeader('Members', 'This member has not joined a cluster yet, so it knows no other members.')
  const reachable = voters().filter(m => !m.error).length
  return [
    pageHeader('Members', `As seen by ${self()?.name ?? 'this member'}. ${reachable} of ${voters().length} voters are reachable (quorum: ${quorum()}).`),
    h(
      'section',
      { key: 'table' },
      memberTable(actions),
      hasRole('admin') && voters().length > 1 && !leader() && h('p.faint', 'Membership cannot be changed without a leader.'),
    ),
    h('section', { key: 'bands' }, rangeBar('Roles over time'), memberBands()),
    h(
      'p.faint.prose',
      { key: 'notes' },
      '“Lag” counts the leader’s log entries that the member has not stored yet. Members with the same release run the same build of your program. An unreachable member stays listed until the leader or an operator removes it.',
    ),
  ]
}

function actions(m) {
  if (!hasRole('admin') || !leader()) return null
  if (m.error) return h('button.button', { onclick: () => remove(m) }, 'Remove…')
  if (m.role === 'leader' && data.members.length > 1)
    return h('button.button', { onclick: () => transfer('~any', `Transfer leadership away from ${m.name}?`, 'Another member', m.node_id) }, 'Transfer…')
  if (m.role === 'follower') return h('button.button', { onclick: () => transfer(m.node_id, `Make ${m.name} the leader?`, m.name) }, 'Make leader…')
  return null
}

/** transfer asks for confirmation. If from is set, the cluster refuses the transfer once another member leads. */
const transfer = (id, title, successor, from) =>
  confirm({
    title,
    text: [`${successor} becomes the leader. Writes pause for a few milliseconds, and none is lost.`],
    button: 'Transfer',
    async act() {
      await post(memberPath(id) + ':transfer' + (from ? '?from=' + encodeURIComponent(from) : ''))
      return id === '~any' ? 'Transferred leadership.' : nameOf(id) + ' is now the leader.'
    },
  })

function remove(m) {
  const lost = m.partitions_lost_if_removed
  confirm({
    title: `Remove ${m.name} from the cluster?`,
    text: [
      'Remove a member whose process will not return. If the process restarts, the member rejoins.',
      lost.length > 0 && h('b', `${partitionsOf(lost)} cannot be restored without ${m.name}, and will restart empty. To keep those entries, start ${m.name} instead.`),
    ],
    button: 'Remove',
    danger: true,
    word: m.name,
    async act() {
      await request('DELETE', memberPath(m.node_id))
      return m.name + ' was removed.'
    },
  })
}
