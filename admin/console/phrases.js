// Events as short sentences: a subject and a phrase. An event without a phrase shows its log message.

import { nameOf } from './data.js'
import { bytes, clock, duration } from './format.js'
import { keyTitle, mapTitle } from './state.js'

/** actor starts the phrase of an operator's action, which may have timed out. */
const actor = d => `: ${d.actor}${d.outcome === 'unknown' ? ' may have' : ''}`

const PHRASES = {
  admin_listening: 'serves the management API',
  memory_budget_changed: 'has a new memory budget',
  memory_budget_unsafe: 'has a memory budget that may exceed its available memory',
  soft_memory_limit_set: 'set a soft memory limit for the garbage collector',
  cluster_bootstrapped: 'bootstrapped a new, empty cluster',
  recovery_requested: 'received a request to recover without the missing voters',
  data_dir_mismatch: 'has no data directory',
  disk_failed: 'cannot write to its disk',
  decode_failed: 'has entries that a program cannot decode',
  schema_mismatch: 'found entries with another schema version, or without TagsFunc',
  entry_deleted: d => `${actor(d)} deleted ${short(d.key)}`,
  entry_set: d => `${actor(d)} set ${short(d.key)}`,
  entry_ttl_changed: d => `${actor(d)} changed the expiry of ${short(d.key)}`,
  join_started: 'is joining the cluster',
  leader_elected: 'was elected leader',
  leader_lost: d => (d.group === undefined || d.group === '0' ? 'lost contact with the leader' : 'lost contact with a partition leader'),
  leader_stalled: d => (d.group === '0' ? 'cannot commit writes, and stepped down' : 'cannot commit writes in a partition, and stepped down'),
  leader_stepped_down: d =>
    d.group === undefined || d.group === '0' ? 'lost its quorum, and stepped down' : 'lost the quorum of a partition, and stepped down',
  leadership_transfer_failed: d => `: ${d.actor} failed to transfer leadership to ${nameOf(d.target)}`,
  leadership_transferred: d => `${actor(d)} transferred leadership to ${nameOf(d.target)}`,
  map_cleared: d => `${d.outcome === 'unknown' ? 'may have been' : 'was'} cleared by ${d.actor}`,
  member_joined: 'joined the cluster',
  member_left: 'left the cluster',
  member_reachable: 'is reachable again',
  member_removed: 'was removed, because it was unreachable',
  member_replaced: 'replaced its previous incarnation',
  member_slow: 'is slow',
  member_unreachable: 'is unreachable',
  release_ended: d => `reloads older values, because release ${d.release} has ended`,
  removal_requested: d => `${actor(d)} removed ${nameOf(d.target)}`,
  partition_memory_reserved: 'reserved memory for partitioned maps',
  placement_rejected: 'rejected the placement table',
  quorum_lost: 'lost the quorum: writes fail',
  quorum_restored: 'regained the quorum: writes resumed',
  cluster_recovered: 'recovered the cluster without the missing voters',
  rejoin_started: 'is rejoining the cluster',
  replicas_diverged: 'found members with different entries',
  seeds_empty: 'started alone, without seeds',
  snapshot_installed: 'installed a snapshot',
  tags_invalidated: d => `${actor(d)} invalidated tags`,
  node_failed: 'stopped after a fatal error',
  split_brain: 'detected a split brain',
  member_promoted: 'was promoted to voter',
  member_demoted: 'was demoted to non-voter',
}

/** phraseOf returns undefined for an event without a phrase. Its name can be anything, including "constructor". */
const phraseOf = name => (Object.hasOwn(PHRASES, name) ? PHRASES[name] : undefined)

/** UNKNOWN holds the placeholders for missing details. */
const UNKNOWN = { actor: 'a client', key: 'an entry', target: 'a member' }

const short = key => keyTitle(key).replace(/(?<=^.{60}).+/u, '…')

/** describe returns an event's subject and phrase. */
export function describe(e) {
  const d = e.details ?? {}
  const subject = d.map !== undefined ? mapTitle(d.map) : nameOf(d.node ?? e.node_id)
  const phrase = phraseOf(e.name)
  const text = typeof phrase === 'function' ? phrase({ ...UNKNOWN, ...d }) : (phrase ?? ': ' + readable('', e.text))
  return [subject, text.startsWith(':') ? text : ' ' + text]
}

/** grouped groups identical events within two seconds of each other, such as one per partition. */
export function grouped(events) {
  const out = []
  for (const e of events) {
    const last = out.at(-1)?.at(-1)
    if (last?.name === e.name && last.at - e.at < 2000 && describe(last).join() === describe(e).join()) out.at(-1).push(e)
    else out.push([e])
  }
  return out
}

/** omission describes the events that a member's rate limit drops after those of a group, if it has been reached. */
export function omission(group) {
  const e = group.find(e => e.details?.omitted_until)
  return e && `Any more ${e.name} events until ${clock(Date.parse(e.details.omitted_until))} are only in the log of ${nameOf(e.node_id)}.`
}

/** detailsOf formats the details that the phrase omits. */
export function detailsOf(e) {
  const known = phraseOf(e.name) ? ['node', 'map', 'actor', 'key', 'target', 'release', 'cluster', 'previous_cluster', 'previous_node', 'group'] : ['node', 'map']
  return Object.entries(e.details ?? {})
    .filter(([name]) => !known.includes(name) && name !== 'omitted_until')
    .map(([name, value]) => name.replace(/_bytes$/, '').replaceAll('_', ' ') + ' ' + readable(name, value))
    .join(', ')
}

function readable(name, value) {
  if (/^\d+$/.test(value)) return name.endsWith('_ms') ? duration(value / 1000) : /bytes(_|$)/.test(name) ? bytes(Number(value)) : BigInt(value).toLocaleString('en-US')
  if (/^\d{4}-\d\d-\d\dT/.test(value)) return clock(Date.parse(value))
  return value.replaceAll(/(?:\[[\w:.%]+\]|[\w.-]+)(?::\d+)?\/[0-9a-f]{16}\b/g, id => nameOf(id))
}
