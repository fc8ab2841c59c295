import { timeline } from './bands.js'
import { data, nearest } from './data.js'
import { h } from './dom.js'
import { clock } from './format.js'
import { eventRow, mapTable, memberTable, emptyState, rangeBar } from './components.js'
import { grouped } from './phrases.js'
import { plots, PLOTS } from './plots.js'
import { link, state } from './state.js'

const EVENT_WINDOW = 2 * 60 * 1000 // how far from the selected time events are listed, in milliseconds

/** overview renders the Overview page: the cluster's current state and its last hour. */
export function overview() {
  const at = Number(state.q.at)
  const events = at ? data.events.filter(e => Math.abs(e.at - at) < EVENT_WINDOW) : data.events
  const groups = grouped(events)
  // A group counts with the moment of its span that is closest to the selected time.
  const times = groups.map(group => ({ at: Math.max(group.at(-1).at, Math.min(at, group[0].at)) }))
  const shown = groups.slice(...nearest(times, at, Math.max(4, data.members.length)))
  return [
    h('h1.sr', 'Overview'),
    h(
      'div.two',
      { key: 'now' },
      h('section', h('h2.sr', 'Members'), memberTable()),
      h(
        'section',
        h('div.bar', h('h2', at ? 'Around ' + clock(at) : 'Latest events'), h('a.right', { href: link('events', { at: state.q.at }) }, 'All events')),
        h(
          'ol.events.brief',
          shown.map(group => eventRow(group)),
          !events.length && h('li.none', 'No events within two minutes.'),
        ),
      ),
    ),
    data.maps.length
      ? [
          h('section', { key: 'plots', 'aria-label': 'Plots' }, rangeBar('Now'), timeline(), plots(PLOTS)),
          h('section', { key: 'maps' }, h('div.bar', h('h2', 'Maps')), mapTable()),
        ]
      : emptyState(),
  ]
}
