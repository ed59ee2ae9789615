// The tree: the children of a znode by pages, its data, stat and ACL, and the changes below it as they happen.
import { address, change, follow, read } from './api.js'
import { confirmChange } from './dialogs.js'
import { el, update } from './dom.js'
import { go } from './main.js'
import { badge, facts, name, problem, section, table } from './parts.js'
import { bytes, command, count, readable, time } from './text.js'
import { valueView } from './value.js'

/** Number of children in a page. */
const PAGE = 200

/** Number of changes that are shown. */
const CHANGES = 30

/** The page is read again at most this often while there are many changes, in ms. */
const REFRESH = 1000

/** Time until a stream of changes that has ended is started again, in ms. */
const RETRY = 2000

/** Text up to this length can be changed here. */
const EDIT_MAX = 64 * 1024

/** @param {string} path */
const parent = (path) => path.slice(0, Math.max(1, path.lastIndexOf('/')))

/** @param {string} path @param {string} child */
const join = (path, child) => (path === '/' ? `/${child}` : `${path}/${child}`)

/** @param {string} path */
const link = (path) => address('/console/tree', { path })

/** @param {string} path */
function crumbs(path) {
  const names = path === '/' ? [] : path.slice(1).split('/')
  const links = names.flatMap((part, at) => [
    ' / ',
    el('a', { href: link(`/${names.slice(0, at + 1).join('/')}`) }, name(part)),
  ])
  return el('p', { class: 'crumbs' }, el('a', { href: link('/') }, 'root'), ...links)
}

/** @param {string} path */
function search(path) {
  const input = el('input', {
    name: 'path',
    value: path,
    'aria-label': 'Path',
    spellcheck: 'false',
    autocomplete: 'off',
  })
  const onsubmit = (/** @type {Event} */ event) => {
    event.preventDefault()
    const typed = input.value.trim()
    go(link(typed.startsWith('/') ? typed.replace(/(.)\/+$/, '$1') : `/${typed}`))
  }
  return el('form', { class: 'search', id: `go-${path}`, onsubmit }, input, el('button', { type: 'submit' }, 'Go'))
}

/** @param {any} listing @param {string} prefix */
function children({ path, children: names, stats, more, stat }, prefix) {
  const rows = names.map((/** @type {string} */ child, /** @type {number} */ at) => {
    const about = stats[at]
    const cells = about ? [about.num_children ? count(about.num_children) : '', bytes(about.data_length)] : ['–', '–']
    return [el('a', { href: link(join(path, child)) }, name(child)), ...cells]
  })
  const next = more && el('a', { href: address('/console/tree', { path, prefix, after: names.at(-1) }) }, 'Next page')
  const input = el('input', {
    name: 'prefix',
    value: prefix,
    placeholder: 'beginning of the names',
    'aria-label': 'Beginning of the names',
  })
  const onsubmit = (/** @type {Event} */ event) => {
    event.preventDefault()
    go(address('/console/tree', { path, prefix: input.value }))
  }
  const filter =
    stat.num_children > PAGE &&
    el('form', { class: 'search', id: `filter-${prefix}`, onsubmit }, input, el('button', { type: 'submit' }, 'Filter'))
  return section(
    `${count(stat.num_children)} children`,
    filter,
    table(['name', 'children', 'data'], rows, 'None on this page.'),
    el('p', {}, next),
  )
}

/** @param {any} node @param {() => void} changed */
function editor({ path, data, encoding, stat }, changed) {
  if (encoding === 'base64' || (data ?? '').length > EDIT_MAX) {
    return el('p', { class: 'quiet' }, 'To change it: ', el('code', {}, command('set', [path], { file: 'FILE' })))
  }
  const area = el('textarea', { rows: 6, 'aria-label': 'New data', spellcheck: 'false' })
  area.value = data ?? ''
  const onsubmit = (/** @type {Event} */ event) => {
    event.preventDefault()
    confirmChange({
      title: 'Set the data?',
      about: el(
        'span',
        {},
        'This replaces the data of ',
        name(path),
        ' for all clients, unless somebody has changed them meanwhile.',
      ),
      command: command('set', [path, area.value.length > 200 ? '-' : area.value], { version: String(stat.version) }),
      action: 'Set',
      change: async () => {
        await change('/v1/set', { path, data: area.value, encoding: 'utf8', version: stat.version })
        changed()
      },
    })
  }
  const form = el('form', { onsubmit }, area, el('button', { type: 'submit' }, 'Set …'))
  return el('details', { id: `edit-${stat.mzxid}-${path}` }, el('summary', {}, 'Change the data'), form)
}

/** @param {any} stat */
function statFacts(stat) {
  const owner = stat.ephemeral_owner === '0' ? 'no' : `of session ${stat.ephemeral_owner}`
  return facts([
    ['version', stat.version],
    ['changed', time(stat.mtime_ms)],
    ['created', time(stat.ctime_ms)],
    ['ephemeral', owner],
    ['zxid of the change', stat.mzxid],
    ['zxid of the creation', stat.czxid],
    ['version of children', stat.cversion],
    ['version of the ACL', stat.aversion],
  ])
}

/** @param {any[]} entries */
function aclTable(entries) {
  const rows = entries.map(({ scheme, id, permissions }) => [name(`${scheme}:${id}`), permissions])
  return table(['identity', 'permissions'], rows, 'No entries.')
}

/** @param {any} change */
function changeItem({ zxid, kind, path }) {
  const mood = kind === 'deleted' ? 'bad' : kind === 'created' ? 'good' : 'plain'
  return el(
    'li',
    {},
    badge(kind, mood),
    ' ',
    el('a', { href: link(path) }, name(path)),
    el('span', { class: 'quiet' }, ` zxid ${zxid}`),
  )
}

/**
 * Resolves when the page is shown, or the screen was left.
 * @param {AbortSignal} signal
 */
async function shown(signal) {
  while (document.hidden && !signal.aborted) {
    await new Promise((resolve) => {
      document.addEventListener('visibilitychange', resolve, { once: true })
      signal.addEventListener('abort', resolve, { once: true })
    })
  }
}

/**
 * Aborted when the page is hidden: browsers open only six connections to a node, for all tabs together.
 * @param {AbortSignal} signal
 */
function whileShown(signal) {
  const hidden = new AbortController()
  document.addEventListener('visibilitychange', () => hidden.abort(), { once: true, signal })
  return AbortSignal.any([signal, hidden.signal])
}

/** @param {import('./main.js').Screen} screen */
export function start(screen) {
  const path = screen.parameter('path') || '/'
  const [prefix, after] = [screen.parameter('prefix'), screen.parameter('after')]
  const live = el(
    'ol',
    { class: 'changes', id: 'changes', 'aria-label': 'Changes' },
    el('li', { class: 'quiet' }, 'None since this page was opened.'),
  )

  /** @type {any[]} */
  let recent = []
  let isPlanned = false
  const changed = () => {
    if (isPlanned) return
    isPlanned = true
    setTimeout(() => {
      isPlanned = false
      if (recent.length > 0) update(live, recent.map(changeItem))
      screen.again()
    }, REFRESH)
  }

  const listen = async () => {
    let after = ''
    while (!screen.signal.aborted) {
      await shown(screen.signal)
      try {
        await follow('/v1/changes', { path, after }, whileShown(screen.signal), (event, data) => {
          if (event === 'refused') throw new Error(data.detail)
          if (event === 'change') recent = [data, ...recent].slice(0, CHANGES)
          if (event !== 'ready') changed()
          after = data.zxid
        })
      } catch (error) {
        if (document.hidden || screen.signal.aborted) continue
        update(live, [el('li', {}, problem(error))])
      }
      await new Promise((resolve) => setTimeout(resolve, RETRY))
    }
  }
  listen()

  screen.every(30_000, async () => {
    const listed = { path, prefix, after, limit: PAGE, stats: true }
    const [node, listing, acl] = await Promise.all([
      read('/v1/znode', { path }, screen.signal),
      read('/v1/children', listed, screen.signal),
      // The ACL may need another permission than the data.
      read('/v1/acl', { path }, screen.signal).then(({ acl }) => aclTable(acl), problem),
    ])

    screen.show(
      path === '/' ? 'Tree' : path,
      command('get', [path]),
      crumbs(path),
      search(path),
      el(
        'div',
        { class: 'columns' },
        el('div', {}, children(listing, prefix)),
        el(
          'div',
          {},
          section(
            'Data',
            valueView(node.data, node.encoding, `data-${node.stat.mzxid}-${path}`),
            editor(node, () => screen.again()),
          ),
          section('Changes here and below', live),
          section('Stat', statFacts(node.stat)),
          section('ACL', acl),
        ),
      ),
      path !== '/' && el('p', {}, el('a', { href: link(parent(path)) }, `Up to ${readable(parent(path))}`)),
    )
  })
}
