import { explain, post, request, sentence } from './api.js'
import { data, hasLeader, isReachable, leader, quorum, nameOf, self, serverTime, voters } from './data.js'
import { confirm } from './dialog.js'
import { h, icon } from './dom.js'
import { int, percent, duration, when } from './format.js'
import { afterCrash, GUIDE, pageHeader, hasRole, ICONS, partitionsOf } from './components.js'
import { redraw } from './redraw.js'

const stopped = new Set() // the members selected for the what-if analysis

/** CHECKS lists the title of each check, the subject of the problems that fail it, and its text when it passes. */
const CHECKS = [
  ['Quorum', 'quorum', () => `${voters().filter(m => !m.error).length} of ${voters().length} voters are reachable (quorum: ${quorum()})`],
  ['Leader', 'leader', () => leader().name],
  ['Members', 'members', () => 'all reachable'],
  ['Replicas', 'replicas', () => `at most ${int(Math.max(100, ...data.members.filter(m => !m.error).map(m => m.lag_entries)))} log entries behind`],
  ['Partitions', 'partitions', () => (data.partitions.length ? 'all fully replicated' : 'not used')],
  ['Memory', 'memory', () => `at most ${percent(100 * Math.max(0, ...data.members.map(m => (m.budget_bytes ? m.used_bytes / m.budget_bytes : 0))))} of a member’s budget is used`],
  ['Disk', 'disk', () => 'no errors'],
  ['Clocks', 'clock', () => 'at most ' + duration(Math.max(0.001, ...data.members.map(m => Math.abs(m.clock_offset_seconds)))) + ' apart'],
  ['Versions', 'version', () => 'all run imdgo ' + data.status.version],
  ['Settings', 'config', () => 'the same on all members'],
  ['Network port', 'network', () => 'secured, or loopback only'],
]

/** health renders the Health page: current problems, and the effect of stopping members. */
export function health() {
  const isQuorumLost = data.problems.some(p => p.name === 'quorum_lost')
  const failing = new Set(data.problems.map(p => p.subject))
  if (isQuorumLost) failing.add('leader')
  const passed = CHECKS.filter(([, subject]) => !failing.has(subject))
  const isPartial = data.members.some(m => m.error)
  const count = data.problems.length
  return [
    pageHeader('Health', count ? `${count} ${count > 1 ? 'problems need' : 'problem needs'} attention.` : hasLeader() ? 'All checks passed.' : 'There is no leader.'),
    isQuorumLost && recovery(),
    h(
      'section',
      { key: 'checks' },
      h(
        'table.checks.fold',
        h('thead', h('tr', h('th', h('span.sr', 'Result')), h('th', 'Check'), h('th', 'Details'))),
        h(
          'tbody',
          data.problems.map(problemRow),
          passed.map(([title, , found]) => passedRow(title, found, isPartial)),
        ),
      ),
      comparison(),
    ),
    h(
      'section',
      { key: 'if' },
      h('h2', 'What if these members stopped?'),
      h(
        'div.choices',
        data.members.map(m =>
          h(
            'label',
            { key: m.node_id },
            h('input', {
              type: 'checkbox',
              checked: stopped.has(m.node_id) || m.error !== '',
              disabled: m.error !== '',
              onchange: e => {
                stopped[e.target.checked ? 'add' : 'delete'](m.node_id)
                redraw()
              },
            }),
            m.name,
            m.error ? ' (unreachable)' : m.role === 'leader' && ' (leader)',
          ),
        ),
      ),
      h('div', { 'aria-live': 'polite' }, outcome()),
    ),
  ]
}

/** passedRow renders a check without problems. Without a leader, a member has no information about the others. */
function passedRow(title, found, isPartial) {
  const needsOthers = !/Quorum|Leader|Members/.test(title)
  const isKnown = hasLeader()
  return h(
    'tr',
    { key: title },
    h('td', isKnown ? icon('g-ok', 'passed') : icon('g-info', 'unknown')),
    h('td', title),
    h('td.dim', isKnown ? found() : 'unknown without a leader', isKnown && isPartial && needsOthers && ', among reachable members'),
  )
}

const problemRow = p =>
  h(
    'tr',
    { key: p.name + p.node_id + p.text, class: p.severe ? 'bad' : 'warn' },
    h('td', icon(ICONS[p.severe ? 'bad' : 'warn'], p.severe ? 'failed' : 'warning')),
    h('td', h('b', p.title)),
    h('td', sentence(p.text), ' ', h('a', { href: `${GUIDE}#${p.name}`, target: '_blank', rel: 'noreferrer' }, 'What to do')),
  )

function outcome() {
  const lostMembers = data.members.filter(m => m.error || stopped.has(m.node_id))
  if (!data.members.length) return h('p.dim', 'This member knows no members yet.')
  if (!lostMembers.length) return h('p.dim', 'Select one or more members.')
  const liveMembers = data.members.length - lostMembers.length
  const selected = lostMembers.filter(m => !m.error)
  const { liveVoters, lostPartitions: lost } = afterCrash(selected)
  // The Members page calls this member safe to stop, because it hands over its vote and its partitions first.
  const graceful = selected.length === 1 && selected[0].safe_to_stop && `if ${selected[0].name} shuts down gracefully`
  const isDurable = lostMembers.every(m => m.durable)
  const partitionsFate = `${lost} of ${data.partitions.length} partitions ${isDurable ? 'are unavailable until their members are back' : 'lose their entries'}`
  const writes = liveVoters >= quorum()
  const rows = [
    writes
      ? lostMembers.some(m => m.role === 'leader' && !m.error)
        ? ['warn', 'Writes', 'Writes pause for a few milliseconds if the leader shuts down gracefully, and for up to a few seconds if it crashes.']
        : ['ok', 'Writes', 'Writes continue.']
      : graceful
        ? ['warn', 'Writes', `Writes continue ${graceful}. If it crashes, writes fail until it is back.`]
        : ['bad', 'Writes', `Writes fail if these members stop at the same time: ${liveVoters} of ${voters().length} voters would remain (quorum: ${quorum()}).`],
    liveMembers ? ['ok', 'Reads', 'Reads continue on the remaining members.'] : ['bad', 'Reads', 'Reads fail, because no member remains.'],
    liveMembers
      ? ['ok', 'Entries', 'The other members keep the entries of replicated maps.']
      : isDurable
        ? ['ok', 'Entries', 'The entries stay in the data directories.']
        : ['bad', 'Entries', 'Lost, because not all members have data directories.'],
    data.partitions.length &&
      (lost
        ? graceful && !afterCrash([]).lostPartitions
          ? ['warn', 'Partitioned maps', `All partitions keep a replica ${graceful}. If it crashes, ${partitionsFate}.`]
          : ['bad', 'Partitioned maps', `If these members stop at the same time, ${partitionsFate}.`]
        : ['ok', 'Partitioned maps', 'All partitions keep a replica.']),
  ].filter(Boolean)
  return h(
    'dl.outcome',
    rows.map(([level, what, text]) => [h('dt', { class: level }, icon(ICONS[level])), h('dt', h('b', what)), h('dd', text)]),
  )
}

/** recovery renders the steps after a quorum loss. The first ones are safe even if the cause is unknown. */
function recovery() {
  const missing = voters()
    .filter(m => m.error)
    .map(m => m.name)
    .join(' and ')
  const me = self()
  return h(
    'section.note.bad',
    { key: 'recovery' },
    h('h2', `Writes fail until ${quorum()} of ${voters().length} voters are reachable`),
    h(
      'ol.steps',
      h(
        'li',
        `Check whether the processes of ${missing} are running. If so, check the network between the members. `,
        h('b', 'Do not restart a running process:'),
        ' without a data directory, a restart discards the member’s entries.',
      ),
      h(
        'li',
        'If the processes have exited, start them, and writes resume. Nothing is lost if at most half of the voters exited, or if they have data directories. ' +
          'Otherwise the cache restarts empty.',
      ),
      h(
        'li',
        'Recover the cluster on a reachable member if the missing machines are permanently lost. To keep the entries of that member, recover on it before you restart the missing members. ',
        hasRole('admin') && me && h('button.button', { onclick: () => recover(me) }, `Recover on ${me.name}…`),
      ),
    ),
    h(
      'p',
      'Do not stop ',
      data.members
        .filter(m => !m.error)
        .map(m => m.name)
        .join(' or '),
      ', where the remaining entries are stored.',
    ),
  )
}

function recover(me) {
  const lostPartitions = data.partitions.filter(p => !p.holders.some(isReachable)).map(p => p.id)
  confirm({
    title: `Rebuild the cluster from the data on ${me.name}, without the missing voters?`,
    word: me.name,
    button: 'Recover',
    danger: true,
    text: [
      'It bootstraps a new cluster from its entries, and accepts writes immediately. The missing members discard their own entries when they return.',
      [
        'Writes that only the missing members had stored are lost.',
        lostPartitions.length > 0 && h('b', ` ${partitionsOf(lostPartitions)} will restart empty, for lack of a reachable replica.`),
      ],
      h('b', 'Make sure that the processes of the missing members are not running. Otherwise you get a split brain.'),
    ],
    async act() {
      await request('POST', 'v1/recover', { headers: { 'X-Imdgo-Confirm': me.node_id }, seconds: 30 })
      return `Rebuilt the cluster from the data on ${me.name}.`
    },
  })
}

const compared = { text: '', level: '', at: 0, busy: false }

/** comparison renders the button that compares all members' state hashes at one log index. */
function comparison() {
  if (!hasRole('admin')) return null
  return h(
    'div.actions',
    h('button.button', { onclick: compare, disabled: compared.busy }, compared.busy ? 'Verifying…' : 'Verify replicas'),
    h('span', { class: compared.level || 'dim', role: 'status' }, compared.text ? `At ${when(compared.at, serverTime())}: ${compared.text}` : 'Every instance reads all its entries.'),
  )
}

async function compare() {
  Object.assign(compared, { busy: true, text: '' })
  redraw()
  try {
    const { replicas } = (await post('v1/verify', { seconds: 60, changes: false })).json
    Object.assign(compared, { level: 'dim', text: `All ${replicas.length} replicas matched, on ${new Set(replicas.map(r => nameOf(r.node_id))).size} members.` })
  } catch (e) {
    Object.assign(compared, { level: 'bad', text: explain(e) })
  }
  Object.assign(compared, { busy: false, at: serverTime() })
  redraw()
}
