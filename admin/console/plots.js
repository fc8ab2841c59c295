// Plots of the last hour. A min-max band is drawn behind the mean, so that averaging hides no peak.

import { data, scopesOf, seriesOf, time, valueAt } from './data.js'
import { $, h } from './dom.js'
import { bytes, clock, count, int, percent, rate, duration } from './format.js'
import { selectedTime, range } from './state.js'

/** MARKS lists the events that every plot marks with a vertical line. */
const MARKS = new Set(['leader_lost', 'quorum_lost', 'member_unreachable', 'partition_lost', 'node_failed', 'cluster_recovered'])
export const marks = () => data.events.filter(e => MARKS.has(e.name))

/** ratio returns the hit ratio series, in percent. */
function ratio(hits, misses) {
  const missesAt = new Map(misses.timestamps.map((at, i) => [at, misses.mean[i]]))
  const out = { timestamps: [], mean: [] }
  hits.timestamps.forEach((at, i) => {
    const reads = hits.mean[i] + (missesAt.get(at) ?? 0)
    if (reads > 0) {
      out.timestamps.push(at)
      out.mean.push((100 * hits.mean[i]) / reads)
    }
  })
  return { ...out, min: out.mean, max: out.mean }
}

/** maxLag returns the highest replication lag of any member, as one series. */
function maxLag() {
  const of = scopesOf('lag_entries')
  const at = [...new Set(of.flatMap(id => seriesOf('lag_entries', id).timestamps))].sort((a, b) => a - b)
  const highest = new Map()
  for (const id of of) {
    const s = seriesOf('lag_entries', id)
    s.timestamps.forEach((t, i) => highest.set(t, Math.max(highest.get(t) ?? 0, s.max[i])))
  }
  const values = at.map(t => highest.get(t))
  return { timestamps: at, min: values, mean: values, max: values }
}

const line = (series, color = 'c1', label = '') => ({ series, color, label })

/** readsPlot and ratioPlot show the reads of the cluster or, with the prefix map_, of the map that scope names. */
const readsPlot = (prefix, scope) => ({
  id: prefix + 'reads',
  title: 'Reads',
  lines: () => [line(seriesOf(prefix + 'hits', scope), 'c1', 'hits'), line(seriesOf(prefix + 'misses', scope), 'c2', 'misses')],
  text: rate,
  axis: count,
})
const ratioPlot = (prefix, scope) => ({
  id: prefix + 'ratio',
  title: 'Hit ratio',
  lines: () => [line(ratio(seriesOf(prefix + 'hits', scope), seriesOf(prefix + 'misses', scope)))],
  text: percent,
  axis: v => v + ' %',
  top: 100,
  floats: true,
})

const ratePlot = (id, title, scope) => ({ id, title, lines: () => [line(seriesOf(id, scope))], text: rate, axis: count })

/** PLOTS lists the cluster's plots. A plot with ticks has a logarithmic scale, and one with floats need not start at zero. */
export const PLOTS = [
  readsPlot(''),
  ratioPlot(''),
  ratePlot('loads', 'Loads'),
  {
    id: 'load-latency',
    title: 'Load latency',
    lines: () => [line(seriesOf('load_p50_seconds'), 'c1', 'p50'), line(seriesOf('load_p99_seconds'), 'c2', 'p99')],
    text: duration,
    axis: duration,
    ticks: [0.01, 0.1, 1, 10],
    zero: 0.001,
  },
  ratePlot('invalidations', 'Invalidations'),
  ratePlot('writes', 'Writes'),
  {
    id: 'latency',
    title: 'Write latency',
    lines: () => [line(seriesOf('write_p50_seconds'), 'c1', 'p50'), line(seriesOf('write_p99_seconds'), 'c2', 'p99')],
    text: duration,
    axis: duration,
    ticks: [0.001, 0.01, 0.1, 1],
    zero: 0.0001,
  },
  {
    id: 'behind',
    title: 'Maximum lag',
    lines: () => [line(maxLag())],
    text: v => (v < 100 ? '< 100 entries' : int(v) + ' entries'),
    axis: count,
    ticks: [100, 10000, 1e6],
    zero: 10,
  },
  { id: 'entries', title: 'Entries', lines: () => [line(seriesOf('entries'))], text: count, axis: count },
  {
    id: 'memory',
    title: 'Memory',
    lines: () => [line(seriesOf('used_bytes'))],
    text: bytes,
    axis: v => 'budget ' + bytes(v),
    limit: () => seriesOf('budget_bytes').mean.at(-1),
  },
  ratePlot('evictions', 'Evicted'),
  ratePlot('expirations', 'Expired'),
]

/** mapPlots returns the plots of one map. */
export const mapPlots = name => [ratioPlot('map_', name), readsPlot('map_', name), ratePlot('map_evictions', 'Evicted', name)]

let drawn = [] // the plots on the page

/** plots renders plots side by side, with their values at the selected time. */
export function plots(list) {
  drawn = list
  return h(
    'div.plots',
    list.map(p =>
      h(
        'figure.plot',
        { key: p.id },
        h(
          'figcaption',
          h('b', p.title),
          p.lines().map(l => {
            const value = valueAt(l.series, selectedTime())
            return h('span.value', { class: l.label && 'keyed ' + l.color }, l.label && h('small', l.label, ' '), value === undefined ? '–' : p.text(value))
          }),
        ),
        h('canvas', { id: 'plot-' + p.id, 'aria-hidden': 'true' }),
      ),
    ),
  )
}

/** values describes all plotted values at the selected time, for screen readers. */
export const values = () =>
  PLOTS.map(
    p =>
      p.title +
      ' ' +
      p
        .lines()
        .map(l => {
          const value = valueAt(l.series, selectedTime())
          return (l.label && l.label + ' ') + (value === undefined ? 'unknown' : p.text(value))
        })
        .join(', '),
  ).join('. ')

const probe = document.createElement('i')
probe.hidden = true
document.body.append(probe)

function color(token) {
  probe.style.color = `var(--${token})`
  return getComputedStyle(probe).color
}

/** drawPlots draws all plots on the page. */
export function drawPlots() {
  const colors = Object.fromEntries(['bg', 'text', 'text3', 'line', 'line2', 'c1', 'c2', 'warnfill'].map(t => [t, color(t)]))
  for (const p of drawn) {
    const canvas = $('#plot-' + p.id)
    if (canvas?.clientWidth) draw(canvas, p, colors)
  }
}

const AXIS = 16 // the height of the time axis, in pixels

function draw(canvas, p, colors) {
  const width = canvas.clientWidth
  const height = canvas.clientHeight
  const scale = devicePixelRatio || 1
  if (canvas.width !== Math.round(width * scale) || canvas.height !== Math.round(height * scale)) {
    canvas.width = Math.round(width * scale)
    canvas.height = Math.round(height * scale)
  }
  const g = canvas.getContext('2d')
  g.setTransform(scale, 0, 0, scale, 0, 0)
  g.clearRect(0, 0, width, height)
  g.lineJoin = 'round' // a miter overshoots a sharp peak
  g.font = '10.5px ' + getComputedStyle(document.body).fontFamily
  const lines = p.lines()
  const { seconds, step, tick } = range()
  const end = time() / 1000
  const x = t => ((t - end + seconds) / seconds) * width
  const { y, top, bottom } = yScale(p, lines, height - AXIS)

  const rule = (value, stroke) => {
    const at = Math.round(y(value)) + 0.5
    path(g, stroke, [
      [0, at],
      [width, at],
    ])
    return at
  }
  rule(bottom, colors.line)
  const limit = p.limit?.()
  const labels = (p.ticks?.filter(v => v < top * 0.6) ?? [limit || top]).map(v => [v, rule(v, limit ? colors.line2 : colors.line)])
  if (bottom > 0) labels.push([bottom, y(bottom) - 14])

  g.textAlign = 'center'
  g.fillStyle = colors.text3
  const distance = tick * Math.ceil(60 / ((tick / seconds) * width)) // at least 60 pixels
  for (let t = Math.ceil((end - seconds) / distance) * distance; t < end; t += distance)
    if (x(t) > 24 && x(t) < width - 24) g.fillText(clock(t * 1000, tick < 60), x(t), height - 2)
  g.setLineDash([2, 3])
  for (const e of marks())
    if (e.at / 1000 > end - seconds)
      path(g, colors.warnfill, [
        [Math.round(x(e.at / 1000)) + 0.5, 0],
        [Math.round(x(e.at / 1000)) + 0.5, height - AXIS],
      ])
  g.setLineDash([])

  for (const l of lines)
    for (const run of runs(l.series, end - seconds, step)) {
      const points = column => run.map(i => [x(l.series.timestamps[i] + step / 2), y(l.series[column][i])])
      g.fillStyle = colors[l.color]
      g.globalAlpha = 0.16
      path(g, null, [...points('max'), ...points('min').reverse()])
      g.globalAlpha = 1
      g.lineWidth = 1.5
      path(g, colors[l.color], points('mean'))
      g.lineWidth = 1
    }

  g.textAlign = 'left'
  for (const [value, at] of labels) {
    const text = p.axis(value)
    const below = p.ticks ? at - 13 : at
    g.fillStyle = colors.bg
    g.globalAlpha = 0.8
    g.fillRect(0, below + 1, g.measureText(text).width + 4, 12)
    g.globalAlpha = 1
    g.fillStyle = colors.text3
    g.fillText(text, 0, below + 11)
  }
  if (selectedTime())
    path(g, colors.text, [
      [Math.round(x(selectedTime() / 1000)) + 0.5, 0],
      [Math.round(x(selectedTime() / 1000)) + 0.5, height - AXIS],
    ])
}

/** path draws a line, or fills an area if it has no stroke. */
function path(g, stroke, points) {
  g.beginPath()
  for (const [x, y] of points) g.lineTo(x, y)
  if (!stroke) return g.fill()
  g.strokeStyle = stroke
  g.stroke()
}

/** runs splits the sample indexes into runs without gaps. */
function runs(s, from, step) {
  const out = []
  s.timestamps.forEach((at, i) => {
    if (at < from - step) return
    if (out.length && at - s.timestamps[i - 1] <= step) out.at(-1).push(i)
    else out.push([i])
  })
  return out
}

/** yScale returns a plot's vertical scale. */
function yScale(p, lines, height) {
  let highest = 0
  let lowest = Infinity
  for (const l of lines) {
    for (const v of l.series.max) highest = Math.max(highest, v)
    for (const v of l.series.min) lowest = Math.min(lowest, v)
  }
  const limit = p.limit?.() ?? 0
  const top = p.top ?? (p.ticks ? Math.max(highest, p.ticks[0] * 1.2) * 3 : limit > 0 ? Math.max(highest, limit) * 1.08 : round(highest * 1.15))
  const bottom = p.floats && lowest < Infinity ? Math.max(0, Math.floor((lowest - 1) / 10) * 10) : 0
  const transform = p.ticks ? v => Math.log10(1 + v / p.zero) : v => v - bottom
  return { top, bottom, y: v => 4 + (height - 5) * (1 - transform(v) / transform(top)) }
}

/** round rounds n up to a convenient axis limit. */
function round(n) {
  if (!(n > 0)) return 1
  const power = 10 ** Math.floor(Math.log10(n))
  return [1, 1.2, 1.5, 2, 2.5, 3, 4, 5, 6, 8, 10].find(r => n / power <= r) * power
}
