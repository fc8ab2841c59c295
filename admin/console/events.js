import { timeline } from './bands.js'
import { data, nearest, time } from './data.js'
import { toast } from './dialog.js'
import { $, h } from './dom.js'
import { clock, duration, zone } from './format.js'
import { choice, eventRow, pageHeader, levelOf, rangeBar } from './components.js'
import { grouped } from './phrases.js'
import { values } from './plots.js'
import { redraw } from './redraw.js'
import { go, link, state } from './state.js'

const MAX_GAP = 4 * 60 * 1000 // longer gaps between events get their own row, in milliseconds
const MAX_EVENTS = 300 // per page

let wantsScroll = true // a link may contain a time

/** revealTime makes the page scroll to the event that is closest to the selected time. */
export function revealTime() {
  wantsScroll = true
  redraw()
}

/** events renders the Events page. */
export function events() {
  const found = data.events.filter(e => !state.q.only || levelOf(e) !== 'info')
  const at = Number(state.q.at)
  const [first, end] = nearest(found, at, MAX_EVENTS)
  const [closest] = nearest(found, at, 1)
  if (wantsScroll && at) setTimeout(() => $('#closest')?.scrollIntoView({ block: 'center' })) // once it is rendered
  wantsScroll = false
  const rows = []
  let previous = first ? found[first - 1].at : time()
  for (const group of grouped(found.slice(first, end))) {
    const [e] = group
    if (previous - e.at > MAX_GAP) rows.push(h('li.gap', { key: 'gap ' + e.at }, duration((previous - e.at) / 1000) + ' without an event'))
    rows.push(eventRow(group, true, group.includes(found[closest]) && 'closest'))
    previous = group.at(-1).at
  }
  return [
    pageHeader('Events', 'Newest first. Your program’s logs use the same event names.'),
    h('section', { key: 'time' }, rangeBar('Leaders over time'), timeline(), h('p.faint', values())),
    h(
      'section',
      { key: 'list' },
      h(
        'div.bar',
        h(
          'form',
          { onsubmit: goToTime },
          h(
            'label',
            'Go to ',
            h('input', { id: 'goto', size: 8, inputmode: 'numeric', placeholder: '12:01', autocomplete: 'off', bound: at ? clock(at) : '' }),
          ),
        ),
        choice(
          'Event filter',
          [
            ['', 'All'],
            ['warnings', 'Warnings and errors'],
          ],
          state.q.only ?? '',
          k => link('events', { only: k, at: state.q.at }),
        ),
      ),
      first > 0 && h('p.faint', `${first} newer events are not shown. Go to a time to see them.`),
      h('ol.events', { key: 'events' }, rows, !rows.length && h('li.none', 'None.')),
      end < found.length && h('p.faint', `${found.length - end} older events are not shown. Go to a time to see them.`),
    ),
  ]
}

/** goToTime jumps to the most recent occurrence of the time of day that the user entered. */
function goToTime(event) {
  event.preventDefault()
  const [, hours, minutes, seconds] = document.getElementById('goto').value.match(/^\s*(\d\d?):(\d\d)(?::(\d\d))?\s*$/) ?? []
  if (hours === undefined || hours > 23 || minutes > 59 || seconds > 59) return toast('Enter a time such as 12:01 or 12:01:07.')
  const d = new Date(time())
  if (zone.local) d.setHours(hours, minutes, seconds ?? 0, 0)
  else d.setUTCHours(hours, minutes, seconds ?? 0, 0)
  let at = d.getTime()
  if (at > time()) at -= 24 * 60 * 60 * 1000
  const near = seconds === undefined && data.events.filter(e => e.at >= at && e.at < at + 60000).at(-1)
  go('events', { only: state.q.only, at: near ? Math.floor(near.at / 1000) * 1000 : at })
  revealTime() // also if the time is selected already
}
