// The page layout: headline, navigation and keyboard shortcuts.

import { sentence } from './api.js'
import { timeAtPointer } from './bands.js'
import { data, nameOf, poll, pollPaused, dataAge, time, voters } from './data.js'
import { help } from './dialog.js'
import { $, h, icon, patch } from './dom.js'
import { entries, forgetKeys } from './entries.js'
import { events, revealTime } from './events.js'
import { clock, duration, zone } from './format.js'
import { health } from './health.js'
import { maps } from './maps.js'
import { members } from './members.js'
import { overview } from './overview.js'
import { ICONS } from './components.js'
import { partitions } from './partitions.js'
import { drawPlots, plots } from './plots.js'
import { onRedraw, redraw } from './redraw.js'
import { account, signInForm } from './signin.js'
import { go, link, selectedTime, PAGES, range, read, replace, state } from './state.js'

const VIEWS = { overview, members, partitions, maps, entries, events, health }
const root = document.documentElement

/** headline returns the severity, the headline and the advice. They come from the server, so that the console, the command and the API agree. */
function headline() {
  if (data.authError) return ['lock', 'Sign in to see the cluster', 'The console needs a token.']
  if (data.lost?.isAnswer)
    return [
      'bad',
      'The member reports an error',
      `${sentence(data.lost.reason)}${data.status ? ` The data shown is ${duration(dataAge())} old.` : ''} Retrying every second.`,
    ]
  if (!data.status)
    return data.lost
      ? ['bad', 'The member is unreachable', data.lost.reason + ' Retrying every second.']
      : ['ok', 'Loading', 'Connecting to the member.']
  if (data.lost)
    return [
      'bad',
      `Lost the connection to ${nameOf(data.status.node_id)}`,
      `The data shown is ${duration(dataAge())} old. Retrying every second. If another member serves the console, open it there.`,
    ]
  const [newProblem] = data.status.health === 'ok' ? data.problems : [] // a problem that appeared between the two requests
  if (newProblem) return [newProblem.severe ? 'bad' : 'warn', newProblem.title, sentence(newProblem.text)]
  return [{ ok: 'ok', warning: 'warn', critical: 'bad' }[data.status.health], data.status.headline, data.status.advice]
}

const PAGE_OF_SUBJECT = { quorum: 'members', leader: 'members', members: 'members', replicas: 'members', partitions: 'partitions', memory: 'maps' }

/** pageAlerts returns the pages that need attention, each with its highest severity. */
function pageAlerts() {
  const found = {}
  for (const p of data.problems) {
    const level = p.severe ? 'bad' : 'warn'
    const page = PAGE_OF_SUBJECT[p.subject] ?? 'health'
    for (const id of [page, 'health']) if (found[id] !== 'bad') found[id] = level
  }
  return found
}

function navigation() {
  const found = pageAlerts()
  const counts = { members: data.members.length, partitions: data.partitions.length, maps: data.maps.length }
  return [
    h(
      'div.brand',
      h(
        'b',
        'imdgo ',
        h(
          'span.voters',
          { 'aria-hidden': 'true' },
          voters().map(m => h('i.dot', { class: m.error ? 'off' : m.role === 'leader' && 'leads' })),
        ),
      ),
      h('span.dim', data.status?.cluster_name),
    ),
    h(
      'ul',
      PAGES.map(page => {
        const id = page.toLowerCase()
        return h(
          'li',
          h(
            'a',
            { href: link(id), 'aria-current': id === state.page && 'page' },
            icon('i-' + id),
            page,
            h('span.n', { class: found[id] }, found[id] ? icon(ICONS[found[id]], 'needs attention') : counts[id] || ''),
          ),
        )
      }),
    ),
    h(
      'div.low',
      h(
        'span.choice',
        { role: 'group', 'aria-label': 'Theme' },
        ['', 'light', 'dark'].map(theme =>
          h(
            'button',
            { 'aria-pressed': String((root.dataset.theme ?? '') === theme), onclick: () => setTheme(theme) },
            theme ? theme[0].toUpperCase() + theme.slice(1) : 'Auto',
          ),
        ),
      ),
      h('button.button.quiet', { onclick: help }, 'Keyboard ', h('kbd', '?')),
    ),
  ]
}

function head([level, text, advice]) {
  const n = data.problems.length
  return [
    icon(ICONS[level]),
    h('div.text', h('strong', text), h('span', advice)),
    n > 0 &&
      !data.lost &&
      state.page !== 'health' &&
      h('a.button', { href: link('health') }, 'What to do'),
    account(),
    data.status &&
      h(
        'div.at',
        h('b', clock(time())),
        ' ',
        h(
          'button.button.quiet.tiny',
          {
            title: 'Switch between UTC and local time',
            onclick: () => {
              zone.local = !zone.local
              redraw()
            },
          },
          zone.local ? 'local' : 'UTC',
        ),
        h('br'),
        h('span.faint.seen', data.status.read_only && 'read-only, ', 'served by ', nameOf(data.status.node_id)),
        ' ',
        h('button.button.quiet.tiny', { class: state.paused && 'warn', onclick: pause }, state.paused ? 'Resume' : 'Pause'),
      ),
  ]
}

let announced = ''
let wantsSearch = false // the search field may not be rendered yet

function render() {
  const top = headline()
  const [level, text] = top
  const isLost = !!data.lost && !!data.status
  document.body.className = [isLost && 'stale', (data.authError || !data.status) && 'signed-out', state.paused && 'paused'].filter(Boolean).join(' ')
  $('#head').className = level
  patch($('#head'), head(top))
  patch($('#nav'), navigation())
  plots([]) // the view below sets its own
  patch($('#main'), data.authError ? signInForm() : data.status ? VIEWS[state.page]() : null)
  drawPlots()
  const field = $('#prefix') ?? $('#goto')
  if (wantsSearch && field) {
    wantsSearch = false
    field.focus()
    field.select()
  }
  if (announced !== text.replace(/\d+/g, '')) {
    // Ignore numbers, or screen readers would announce the headline every second.
    announced = text.replace(/\d+/g, '')
    $('#live').textContent = top.slice(1).join('. ')
  }
  document.title =
    { ok: '', lock: '', warn: '⚠ ', bad: '✕ ' }[level] +
    (level === 'ok' ? PAGES.find(p => p.toLowerCase() === state.page) : text) +
    ' · ' +
    (data.status?.cluster_name ?? 'imdgo')
  const icon = `console/icon-${level === 'lock' ? 'ok' : level}.svg`
  if ($('#icon').getAttribute('href') !== icon) $('#icon').setAttribute('href', icon)
}

function setTheme(theme) {
  if (theme) root.dataset.theme = theme
  else delete root.dataset.theme
  localStorage.setItem('imdgo-theme', theme)
  redraw()
}

function pause() {
  state.paused = state.paused ? 0 : time()
  if (!state.paused) poll().then(redraw)
  redraw()
}

function navigate() {
  const { page, q } = state
  read()
  if (state.page !== page) forgetKeys()
  // On a narrow screen, the selected map or entry replaces its list; see narrow.css.
  const replacesList = ['map', 'key', 'new'].some(name => state.q[name] !== q[name]) && matchMedia('(max-width: 1000px)').matches
  if (state.page !== page || replacesList) scrollTo(0, 0)
  if (state.page !== page || state.q.at !== q.at) revealTime()
  redraw()
}

/** onSliderKey moves the selected time with the usual slider keys. */
function onSliderKey(event) {
  const { step, seconds } = range()
  const by = { ArrowLeft: -step, ArrowRight: step, ArrowDown: -step, ArrowUp: step, PageUp: 60, PageDown: -60 }[event.key]
  if (!by) return
  event.preventDefault()
  const at = Math.round((selectedTime() || time()) / 1000 / step) * step + by * (event.shiftKey ? 10 : 1)
  state.hover = 0
  replace(state.page, { ...state.q, at: Math.max(time() / 1000 - seconds, Math.min(Math.floor(time() / 1000), at)) * 1000 })
  redraw()
}

function onKeyDown(event) {
  const focused = document.activeElement
  const isTyping = /^(INPUT|TEXTAREA|SELECT)$/.test(focused?.tagName)
  if (focused?.id === 'band') onSliderKey(event)
  if ($('#dialog').open || event.ctrlKey || event.metaKey || event.altKey) return
  if (event.key === 'Escape') {
    if (isTyping) focused.blur()
    else if (state.q.at) go(state.page)
  }
  if (isTyping) return
  if (event.key >= '1' && event.key <= '7') {
    go(PAGES[event.key - 1].toLowerCase())
    $('#main').focus()
  }
  if (event.key === '?') help()
  if (event.key === 'p') pause()
  if (event.key === '/') {
    event.preventDefault()
    wantsSearch = true
    if (state.page !== 'events' && state.page !== 'entries') go('entries')
    redraw()
  }
}

function onPointerMove(event) {
  const at = timeAtPointer(event)
  if (at === state.hover) return
  state.hover = at
  redraw()
}

/** ignoreSecondClick keeps a double click from acting twice, or from pressing the button that its first click has revealed. */
function ignoreSecondClick(event) {
  if (event.detail < 2 || !event.target.closest('.actions .button')) return
  event.preventDefault()
  event.stopPropagation()
}

/** tick polls once a second, unless the page is hidden. */
async function tick() {
  const start = performance.now()
  if (!document.hidden && !data.authError) await (state.paused ? pollPaused() : poll())
  redraw()
  setTimeout(tick, Math.max(200, 1000 - (performance.now() - start)))
}

onRedraw(render)
addEventListener('hashchange', navigate)
addEventListener('resize', redraw)
matchMedia('(prefers-color-scheme:dark)').addEventListener('change', redraw)
document.addEventListener('keydown', onKeyDown)
document.addEventListener('pointermove', onPointerMove)
document.addEventListener('pointerleave', () => {
  state.hover = 0
  redraw()
})
document.addEventListener('click', ignoreSecondClick, { capture: true })
document.addEventListener('click', event => {
  const at = timeAtPointer(event)
  if (at) go(state.page, { ...state.q, at })
})
$('#skip').onclick = event => {
  event.preventDefault()
  $('#main').focus()
}
if (localStorage.getItem('imdgo-theme')) root.dataset.theme = localStorage.getItem('imdgo-theme')
read()
tick()
