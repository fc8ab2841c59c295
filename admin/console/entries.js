import { call, explain } from './api.js'
import { data, serverTime, self, time } from './data.js'
import { h } from './dom.js'
import { detail } from './entry.js'
import { bytes, clock, int, duration, visible } from './format.js'
import { tagButton } from './invalidate.js'
import { pageHeader, lifetimeOf, meter, hasRole, emptyState, sortedMaps } from './components.js'
import { redraw } from './redraw.js'
import { entryParams, go, keyTitle, link, mapKey, mapOf, mapTitle, replace, state } from './state.js'

const PAGE_SIZE = 100

// The displayed keys. They are fetched once per visit, and reloaded on request.
let list = { entries: [] }

/** selectedMap returns the map in the URL. If there is none, it puts the largest one there, so that it stays selected when another outgrows it. */
function selectedMap() {
  if (state.q.map === undefined) replace('entries', { ...state.q, map: mapKey(sortedMaps()[0].name) })
  return data.maps.find(m => m.name === mapOf(state.q.map))
}

/** load fetches up to count more keys, and shows them after those in kept. */
async function load(l, count = PAGE_SIZE, kept = l.entries) {
  l.busy = true
  redraw()
  const found = []
  let page = { cursor: kept.length ? l.cursor : '', done: false }
  try {
    while (!page.done && found.length < count) {
      const limit = Math.min(count - found.length, PAGE_SIZE)
      const isFirst = !page.cursor
      page = (await call('list', { map: l.map, key: l.prefix }, { limit, cursor: page.cursor })).json
      if (l !== list) return // superseded by another list
      if (isFirst) l.creation = { blocker: page.create_blocker, warning: page.create_warning }
      found.push(...page.entries.map(e => ({ ...e, key: e.key_escaped ?? e.key, order: e.key })))
    }
    for (const e of found) e.expiry = e.ttl_ms === null ? 0 : serverTime() + e.ttl_ms
    l.entries = [...kept, ...found].sort((a, b) => (a.order < b.order ? -1 : 1))
    Object.assign(l, { cursor: page.cursor, done: page.done, at: time(), error: '' })
  } catch (e) {
    l.error = explain(e)
  } finally {
    l.busy = false
    redraw()
  }
}

/** startList loads the first page of a map's keys. */
function startList(map, prefix) {
  list = { map, prefix, entries: [], cursor: '', done: false, at: 0, error: '' }
  load(list)
}

/** reload fetches the keys again. The old ones stay until then, so that the list keeps its scroll position. */
function reload() {
  if (list.map === undefined) return // the user has left the page
  list = { ...list }
  load(list, Math.max(list.entries.length, PAGE_SIZE), [])
}

/** forgetKeys makes the next visit to the page fetch the keys again, because another page may clear their map. */
export function forgetKeys() {
  list = { entries: [] }
}

let searchTimer

function search(event) {
  const prefix = event.target.value
  clearTimeout(searchTimer)
  searchTimer = setTimeout(() => {
    replace('entries', { ...state.q, prefix })
    redraw()
  }, 150)
}

/** entries renders the Entries page: a map's keys and the selected entry. */
export function entries() {
  if (!data.maps.length) return emptyState()
  const m = selectedMap()
  if (!m) return [pageHeader('Entries', `There is no map ${mapTitle(mapOf(state.q.map))}. It may have been dropped. `, h('a', { href: link('maps') }, 'All maps'))]
  const prefix = state.q.prefix ?? ''
  if (list.map !== m.name || list.prefix !== prefix) startList(m.name, prefix)
  const isOpen = state.q.key !== undefined || state.q.new !== undefined
  return [
    pageHeader(
      'Entries',
      `Read from ${self()?.name ?? 'this member'} at ${clock(list.at || time())}. `,
      h('button.link', { onclick: reload, disabled: list.busy }, 'Reload'),
      ' ',
      tagButton(reload),
    ),
    h(
      'div.split',
      { class: isOpen && 'open' },
      h(
        'section.list',
        h(
          'div.bar',
          h(
            'select',
            { 'aria-label': 'Map', bound: mapKey(m.name), onchange: e => go('entries', { map: e.target.value }) },
            sortedMaps().map(x => h('option', { key: x.name, value: mapKey(x.name) }, mapTitle(x.name))),
          ),
          h('input.grow', {
            key: m.name,
            id: 'prefix',
            type: 'search',
            'aria-label': 'Key prefix',
            placeholder: 'Key prefix',
            bound: prefix,
            autocomplete: 'off',
            spellcheck: 'false',
            oninput: search,
          }),
          hasRole('write') && list.creation && !list.creation.blocker && h('a.button', { href: link('entries', { map: mapKey(m.name), prefix, new: 1 }) }, 'New'),
        ),
        h('p.faint', { role: 'status' }, summary(m, prefix)),
        list.error && h('p.bad', list.error),
        keys(m, prefix),
        !list.done &&
          list.entries.length > 0 &&
          h(
            'div.actions',
            h('button.button', { onclick: () => load(list), disabled: list.busy }, 'Load more'),
            h('span.faint', 'Type a longer prefix to narrow the list.'),
          ),
      ),
      h('section.surface.entry', detail(m, list.creation, reload)),
    ),
  ]
}

function summary(m, prefix) {
  const n = int(list.entries.length)
  const isOne = list.entries.length === 1
  if (list.busy && !list.entries.length) return 'Loading…'
  if (list.error) return null
  if (!list.entries.length) return prefix ? [`No key starts with `, h('code', visible(prefix)), '. The search is case-sensitive.'] : 'This map is empty.'
  if (prefix) return [`${n} ${isOne ? 'key starts' : 'keys start'} with `, h('code', visible(prefix)), list.done ? '.' : '. The map may have more.']
  return list.done ? `${n} ${isOne ? 'entry' : 'entries'}` : `${n} of ${int(m.entries)} entries, in no particular order`
}

function keys(m, prefix) {
  const now = time()
  return h(
    'table.keys',
    h('thead', h('tr', h('th', 'Key'), h('th.num', 'Size'), h('th.num', 'Expires in'))),
    h(
      'tbody',
      list.entries.map(e => {
        const params = { key: e.key }
        const remaining = (e.expiry - now) / 1000
        const isSelected = e.key === state.q.key
        return h(
          'tr',
          {
            key: e.key,
            class: isSelected && 'selected',
            onclick: event => event.target.closest('a') || go('entries', entryParams(m, prefix, params)),
          },
          h('td', h('a', { href: link('entries', entryParams(m, prefix, params)), 'aria-current': isSelected && 'true' }, keyTitle(e.key))),
          h('td.num.nowrap', bytes(e.size)),
          h(
            'td.num.nowrap',
            !e.expiry ? 'never' : remaining <= 0 ? 'expired' : [duration(Math.max(remaining, 1)), meter(lifetimeOf(m) ? Math.min(1, (remaining * 1000) / lifetimeOf(m)) : 1, 'quiet')],
          ),
        )
      }),
    ),
  )
}
