// The cluster state, polled once a second from the member that serves the page.

import { get, getToken } from './api.js'
import { range, state } from './state.js'

export const data = {
  status: null, // null until the first response
  members: [],
  problems: [],
  maps: [],
  partitions: [],
  events: [], // newest first
  now: 0, // the member's clock at the last response, in Unix milliseconds
  lost: null, // { reason, isAnswer } while polls fail; isAnswer is set if the reason comes from the member
  authError: null, // { problem, token } while the member requires a token, or a better one
}

const series = new Map() // by metric name and scope: { name, scope, timestamps, min, mean, max }
let loadedRange = null // the range that the series cover
let eventCursor = '0' // the position after the last fetched event
let lastResponse = 0 // performance.now() at the last response
let incarnation = ''

/** serverTime returns the current time on the member's clock, because the browser's clock may be wrong. */
export const serverTime = () => (data.lost ? data.now : data.now + Math.floor((performance.now() - lastResponse) / 1000) * 1000)

/** time returns the time that the page displays as current, which stops while the page is paused. */
export const time = () => state.paused || serverTime()

/** dataAge returns the seconds since the last response. */
export const dataAge = () => (performance.now() - lastResponse) / 1000

let running = null

/** poll refreshes the data. It never throws. Concurrent calls share one request cycle. */
export const poll = () =>
  (running ??= update().finally(() => {
    running = null
  }))

async function update() {
  const token = getToken()
  try {
    const [status, members, problems, maps, events] = await Promise.all([
      get('v1/status'),
      get('v1/members'),
      get('v1/problems'),
      get('v1/maps'),
      get('v1/events?after=' + eventCursor),
    ])
    if (incarnation === status.node_id + status.started_at) addEvents(events)
    else {
      // A different process is responding, with its own events and history.
      incarnation = status.node_id + status.started_at
      loadedRange = null
      eventCursor = '0'
      data.events = []
      addEvents(await get('v1/events?after=0'))
    }
    const partitions = maps.maps.some(m => m.partitioned) ? (await get('v1/partitions')).partitions : []
    state.age = (Date.parse(status.time) - Date.parse(status.started_at)) / 1000
    await pollSeries(Date.parse(status.time) / 1000)
    members.members.sort((a, b) => a.name.localeCompare(b.name, 'en', { numeric: true }))
    Object.assign(data, {
      status,
      members: members.members,
      problems: problems.problems,
      maps: maps.maps.map(m => ({ ...m, name: m.name_escaped ?? m.name })),
      partitions,
      now: Date.parse(status.time),
      lost: null,
      authError: null,
    })
    lastResponse = performance.now()
  } catch (e) {
    if (token !== getToken()) return update() // the user has entered another token meanwhile
    fail(e)
  }
}

/** fail records why a poll has failed. */
function fail(e) {
  const needsToken = e.status === 401 || e.type === 'imdgo:unauthorized' || e.type === 'imdgo:forbidden'
  data.authError = needsToken ? { problem: e, token: getToken() } : null
  data.lost = needsToken ? null : { reason: e.message, isAnswer: e.type !== undefined }
}

/** pollPaused fetches the series up to the pause, if the user has selected another range since. It never throws. */
export async function pollPaused() {
  if (!data.status || loadedRange === range()) return
  try {
    await pollSeries(state.paused / 1000)
    data.lost = null
  } catch (e) {
    fail(e)
  }
}

function addEvents(response) {
  eventCursor = response.next
  if (!response.events.length) return
  for (const e of response.events) e.at = Date.parse(e.time)
  // Reversing keeps the events of one millisecond in order, because the sort is stable.
  data.events = [...response.events.reverse(), ...data.events].sort((a, b) => b.at - a.at).slice(0, 1000)
}

/** pollSeries fetches the whole range once, and then only the newest samples. */
async function pollSeries(now) {
  const r = range()
  const whole = loadedRange !== r || dataAge() > r.seconds / 2 // the page may have slept
  const from = Math.floor(now - (whole ? r.seconds : 2 * r.step + dataAge()))
  const response = await get(`v1/series?from=${from}&to=${Math.ceil(now)}&step=${r.step}`)
  if (whole) series.clear()
  loadedRange = r
  for (const s of response.series) {
    const key = s.name + '\n' + s.scope
    const old = series.get(key)
    if (!old) {
      series.set(key, s)
      continue
    }
    const start = old.timestamps.findIndex(at => at > now - r.seconds - r.step)
    const end = old.timestamps.findLastIndex(at => at < s.timestamps[0]) + 1
    for (const column of ['timestamps', 'min', 'mean', 'max']) old[column] = [...old[column].slice(Math.max(start, 0), end), ...s[column]]
  }
}

/** nearest returns the bounds of the count events that are closest to a time, or of the newest ones if at is 0. events must be sorted, newest first. */
export function nearest(events, at, count) {
  let from = 0
  let to = events.length
  while (to - from > count) {
    if (at && events[from].at - at > at - events[to - 1].at) from++
    else to--
  }
  return [from, to]
}

const emptySeries = { timestamps: [], min: [], mean: [], max: [] }

/** seriesOf returns a metric's series for the cluster, or for the member or map that scope names. */
export const seriesOf = (name, scope = '') => series.get(name + '\n' + scope) ?? emptySeries
export const scopesOf = name => [...series.values()].filter(s => s.name === name && s.scope !== '').map(s => s.scope)

/** valueAt returns the mean of a series at a time in Unix milliseconds, or the latest mean if at is 0. It returns undefined if there is no sample. */
export function valueAt(s, at) {
  const last = s.timestamps.length - 1
  if (!at) return s.timestamps[last] > data.now / 1000 - 3 * (loadedRange ?? range()).step - 3 ? s.mean[last] : undefined
  const i = s.timestamps.findLastIndex(t => t <= at / 1000)
  return i >= 0 && at / 1000 - s.timestamps[i] < (loadedRange ?? range()).step ? s.mean[i] : undefined
}

/** nameOf returns a member's display name. For a member that has left, it mirrors Names in internal/membership/discovery. */
export function nameOf(id) {
  const addressOf = id => id.split('/')[0].replace(/:6701$/, '')
  const labelOf = id => (/^(\[|[\d.:]+$)/.test(addressOf(id)) ? addressOf(id) : addressOf(id).split('.')[0])
  const member = data.members.find(m => addressOf(m.node_id) === addressOf(id))
  return member?.name ?? (data.members.some(m => labelOf(m.node_id) === labelOf(id)) ? addressOf(id) : labelOf(id))
}

export const self = () => data.members.find(m => m.node_id === data.status.node_id)
export const leader = () => data.members.find(m => m.role === 'leader' && !m.error)
export const voters = () => data.members.filter(m => m.role !== 'non-voter')
export const quorum = () => Math.floor(voters().length / 2) + 1
export const isReachable = id => data.members.some(m => m.node_id === id && !m.error)

/** hasLeader reports whether the member follows a leader. Otherwise, what it knows about the others is old or missing. */
export const hasLeader = () => data.status.leader !== '' && !!leader()
