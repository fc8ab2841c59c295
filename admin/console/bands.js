// Timeline bands above the plots, which show leadership and unreachable members over time.

import { data, leader, nameOf, scopesOf, seriesOf, time } from './data.js'
import { h } from './dom.js'
import { clock } from './format.js'
import { marks, values } from './plots.js'
import { selectedTime, range } from './state.js'

/** renderSegments renders a list of { from, to, kind, text }, with times in Unix seconds. */
function renderSegments(segments) {
  const { seconds } = range()
  const end = time() / 1000
  const position = t => Math.max(0, Math.min(100, ((t - end + seconds) / seconds) * 100))
  return [
    segments
      .filter(p => p.to > end - seconds)
      .map((p, i) =>
        h(
          'span',
          { key: i, class: p.kind, style: `left:${position(p.from)}%;width:${position(p.to) - position(p.from)}%`, title: p.text },
          position(p.to) - position(p.from) > 10 ? p.text : h('span.sr', p.text),
        ),
      ),
    selectedTime() > 0 && h('i', { style: `left:${position(selectedTime() / 1000)}%` }),
  ]
}

/** mergeSamples merges adjacent samples with the same text into segments. */
function mergeSamples(list, step) {
  const out = []
  for (const { at, kind, text } of list) {
    if (out.at(-1)?.text === text) out.at(-1).to = at + step
    else {
      if (out.length) out.at(-1).to = at
      out.push({ from: at, to: at + step, kind, text })
    }
  }
  if (out.length) out.at(-1).to = Math.max(out.at(-1).to, time() / 1000)
  return out
}

/** timeline shows the leader over time. It is also the slider that selects a time. */
export function timeline() {
  const { step, seconds } = range()
  const leaders = new Map()
  for (const id of scopesOf('is_leader')) {
    const s = seriesOf('is_leader', id)
    s.timestamps.forEach((at, i) => {
      if (!(leaders.get(at)?.share >= s.mean[i])) leaders.set(at, { share: s.mean[i], id })
    })
  }
  const current = leader()?.node_id
  const segments = mergeSamples(
    [...leaders]
      .sort((a, b) => a[0] - b[0])
      .map(([at, l]) =>
        l.share > 0 ? { at, kind: 'led', text: nameOf(l.id) + (l.id === current ? ' is the leader' : ' was the leader') } : { at, kind: 'none', text: 'no leader' },
      ),
    step,
  )
  const end = time()
  return [
    h(
      'div.band',
      {
        id: 'band',
        role: 'slider',
        tabindex: 0,
        'aria-label': 'Time shown in the plots',
        'aria-valuemin': Math.round(end / 1000 - seconds),
        'aria-valuemax': Math.round(end / 1000),
        'aria-valuenow': Math.round((selectedTime() || end) / 1000),
        'aria-valuetext': clock(selectedTime() || end) + '. ' + values(),
      },
      renderSegments(segments),
    ),
    timeAxis(),
  ]
}

function timeAxis() {
  const { seconds, tick } = range()
  const end = time() / 1000
  const out = []
  for (let t = Math.ceil((end - seconds) / tick) * tick; t < end; t += tick) {
    const left = ((t - end + seconds) / seconds) * 100
    if (left > 3 && left < 97) out.push(h('span', { key: t, style: `left:${left}%` }, clock(t * 1000, tick < 60)))
  }
  return h('div.times', { 'aria-hidden': 'true' }, out)
}

const addressOf = id => id.split('/')[0]

/** samplesOf returns the highest sample at each time, among all incarnations at an address. */
function samplesOf(name, address) {
  const samples = new Map()
  for (const id of scopesOf(name).filter(id => addressOf(id) === address)) {
    const s = seriesOf(name, id)
    s.timestamps.forEach((at, i) => samples.set(at, Math.max(s.mean[i], samples.get(at) ?? 0)))
  }
  return samples
}

/** rolesOf returns the role of an address at each of the times. Every member has a sample of its lag, but only a reachable one of its role. */
function rolesOf(address, times) {
  const leads = samplesOf('is_leader', address)
  const lags = samplesOf('lag_entries', address)
  let absence = 'not a member yet'
  return times.map(at => {
    if (!leads.has(at) && !lags.has(at)) return { at, kind: 'absent', text: absence }
    absence = leads.has(at) ? 'left' : 'removed'
    if (!leads.has(at)) return { at, kind: 'unreachable', text: 'unreachable' }
    return leads.get(at) > 0.5 ? { at, kind: 'led', text: 'leader' } : { at, kind: 'follows', text: 'follower' }
  })
}

/** memberBands shows when each present or former member was the leader, a follower, unreachable, or gone. */
export function memberBands() {
  const { step, seconds } = range()
  const times = [...new Set(scopesOf('is_leader').flatMap(id => seriesOf('is_leader', id).timestamps))].sort((a, b) => a - b)
  const recent = scopesOf('lag_entries').filter(id => seriesOf('lag_entries', id).timestamps.at(-1) > time() / 1000 - seconds)
  const addresses = new Set([...data.members.map(m => m.node_id), ...recent].map(addressOf))
  return h(
    'div.bands',
    [...addresses].map(key => [h('b', { key }, nameOf(key)), h('div.band', { key }, renderSegments(mergeSamples(rolesOf(key, times), step)))]),
    h('span'),
    timeAxis(),
  )
}

/** timeAtPointer returns the time under the pointer. It snaps to marked events, because at the one-hour range, two seconds are less than a pixel. */
export function timeAtPointer(event) {
  const target = event.target.closest?.('canvas, .band')
  if (!target) return 0
  const box = target.getBoundingClientRect()
  const { seconds } = range()
  const at = Math.round(time() / 1000 - seconds + Math.max(0, Math.min(1, (event.clientX - box.left) / box.width)) * seconds) * 1000
  const near = marks().find(e => Math.abs(e.at - at) < (seconds / box.width) * 6000)
  return near ? Math.floor(near.at / 1000) * 1000 : at
}
