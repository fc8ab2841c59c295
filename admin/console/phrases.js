// Events as short sentences: a subject and a phrase. An event without a phrase shows its text from the log.

import { nameOf } from './data.js'
import { bytes, clock, int, span } from './format.js'
import { mapTitle } from './state.js'

const PHRASES = {
  address_may_move: 'can lose its address to another member',
  admin_listens: 'serves the management API',
  budget_misfit: 'has a memory budget that does not fit',
  cluster_founded: 'has founded a new, empty cluster',
  cluster_recovered: 'was told to go on without the missing voters',
  data_dirs_differ: 'has no data directory',
  disk_failed: 'cannot write to its disk',
  drain_ended: 'is in service again, because its process was not ended',
  drained: 'is out of service',
  entries_unreadable: 'has entries that a program cannot read',
  entry_deleted: d => `: ${d.by} has deleted ${short(d.key)}`,
  entry_set: d => `: ${d.by} has set ${short(d.key)}`,
  entry_ttl_changed: d => `: ${d.by} has changed when ${short(d.key)} expires`,
  joining: 'joins the cluster',
  leader_elected: 'leads the cluster',
  leader_lost: d => (d.group === undefined || d.group === '0' ? 'reports that the leader failed' : 'reports that the leader of a partition failed'),
  leader_stalled: d => (d.group === '0' ? 'cannot commit writes, and steps down' : 'cannot commit writes in a partition, and steps down'),
  leadership_given_up: d =>
    d.group === undefined || d.group === '0' ? 'does not reach a majority, and no longer leads' : 'does not reach a majority, and no longer leads a partition',
  leadership_transferred: d => `: ${d.by} has made ${nameOf(d.to)} the leader`,
  map_cleared: d => `was cleared by ${d.by}`,
  map_configured: d => `: ${d.by} has changed the options`,
  member_joined: 'has joined the cluster',
  member_left: 'has left in good order',
  member_reachable: 'answers again',
  member_removed: 'was removed, because it did not answer',
  member_replaced: 'has taken the place of its former process',
  member_slow: 'is slow',
  member_unreachable: 'does not answer',
  node_drained: d => `: ${d.by} has taken ${nameOf(d.member)} out of service`,
  node_removed: d => `: ${d.by} has removed ${nameOf(d.member)}`,
  partitions_take_memory: 'gives partitioned maps their part of the memory',
  placement_refused: 'cannot use the placement of the partitions',
  port_open: 'has a port without protection',
  quorum_lost: 'sees too few voters: writes fail',
  quorum_regained: 'sees enough voters again: writes go on',
  recovered: 'goes on without the missing voters',
  rejoins: 'joins the cluster anew',
  replicas_diverged: 'has found members with different entries',
  starts_alone: 'starts alone, without a list of members',
  state_received: 'has received all entries',
  stopped: 'has stopped because of a fault',
  two_clusters: 'has found a second cluster',
  vote_given: 'has caught up, and votes',
  vote_taken: 'is no longer a voter',
}

/** phraseOf returns undefined for names without a phrase. Programs choose names as well, such as constructor. */
const phraseOf = name => (Object.hasOwn(PHRASES, name) ? PHRASES[name] : undefined)

/** UNKNOWN has words for details that an event does not have. */
const UNKNOWN = { by: 'somebody', key: 'an entry', to: 'another member', member: 'a member' }

const short = key => (key.length > 60 ? key.slice(0, 60) + '…' : key)

/** describe returns the subject of an event, and what has happened. */
export function describe(e) {
  const d = e.details ?? {}
  const subject = d.map !== undefined ? mapTitle(d.map) : nameOf(d.node ?? d.now ?? e.member)
  const phrase = phraseOf(e.name)
  const text = typeof phrase === 'function' ? phrase({ ...UNKNOWN, ...d }) : (phrase ?? ': ' + readable('', e.text))
  return [subject, text.startsWith(':') ? text : ' ' + text]
}

/** grouped joins events that say the same within two seconds, for example one for each partition. Each group is a list. */
export function grouped(events) {
  const out = []
  for (const e of events) {
    const last = out.at(-1)?.at(-1)
    if (last?.name === e.name && last.at - e.at < 2000 && describe(last).join() === describe(e).join()) out.at(-1).push(e)
    else out.push([e])
  }
  return out
}

/** detailsOf returns the details that the sentence does not have. */
export function detailsOf(e) {
  const known = phraseOf(e.name) ? ['node', 'map', 'by', 'key', 'member', 'to', 'cluster', 'former', 'now', 'group'] : ['node', 'map']
  return Object.entries(e.details ?? {})
    .filter(([name]) => !known.includes(name))
    .map(([name, value]) => name.replaceAll(/[-_]/g, ' ') + ' ' + readable(name, value))
    .join(', ')
}

function readable(name, value) {
  if (/^\d+$/.test(value)) return name.endsWith('_ms') ? span(value / 1000) : Number(value) > 1 << 20 ? bytes(Number(value)) : int(Number(value))
  if (/^\d{4}-\d\d-\d\dT/.test(value)) return clock(Date.parse(value))
  return value.replaceAll(/(?:\[[\w:.%]+\]|[\w.-]+)(?::\d+)?\/[0-9a-f]{16}\b/g, id => nameOf(id))
}
