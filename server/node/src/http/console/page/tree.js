// Data: the children of a znode by pages, its data, stat and ACL, and the changes below it as they happen.
import { address, link, namespace } from './address.js'
import { follow } from './api.js'
import { el, update } from './dom.js'
import { dataTabs, startKeys } from './keys.js'
import { badge, button, card, empty, facts, name, nextPage, search, sessionLink, table } from './parts.js'
import { problem } from './screen.js'
import { bytes, command, count, time } from './text.js'
import { valueView } from './value.js'
import { createChild, deleteZnode, editData, isEditable, join } from './znode-changes.js'

/** Number of children in a page. */
const PAGE = 200

/** Number of changes that are shown. */
const CHANGES = 30

/** The page is read again at most this often while there are many changes, in ms. */
const REFRESH = 1000

/** Time until a stream of changes that has ended is started again, in ms. */
const RETRY = 2000

/** Matches the znodes of feature flags, with their namespace and their set. */
const FLAGS = /^(?:\/quorate\/namespaces\/([^/]+))?\/flags(?:\/([^/.][^/]*)$|\/|$)/

const root = () => (namespace() ? `/quorate/namespaces/${namespace()}` : '/')

/** @param {string} path @param {import('./address.js').Query} query */
const znodeLink = (path, query = {}) => link('data', { path, ...query })

/**
 * Returns the names and addresses of the znodes above one.
 * @param {string} path
 * @returns {[string, string][]}
 */
function crumbs(path) {
  if (path === '/') return []
  const names = path.split('/').slice(0, -1)
  return names.map((part, at) => [part || 'Data', znodeLink(names.slice(0, at + 1).join('/') || '/')])
}

/** @param {string} path */
function pathInput(path) {
  const to = (/** @type {string} */ typed) => znodeLink(`/${typed.replace(/^\/|\/+$/g, '')}`)
  return search({ label: 'Path', value: path, action: 'Go', to })
}

/** @param {any} listing @param {string} prefix */
function children({ path, children: names, stats, more, stat }, prefix) {
  const rows = names.map((/** @type {string} */ child, /** @type {number} */ at) => {
    const about = stats[at]
    const cells = about ? [count(about.num_children), bytes(about.data_length)] : ['–', '–']
    return [el('a', { href: znodeLink(join(path, child)) }, name(child)), ...cells]
  })

  const to = (/** @type {string} */ typed) => znodeLink(path, { prefix: typed })
  const none = empty('This creates a znode:', command('create', [join(path, 'app'), 'hello']))
  return card(
    stat.num_children === 1 ? '1 child' : `${count(stat.num_children)} children`,
    stat.num_children > PAGE && search({ label: 'Beginning of the names', value: prefix, action: 'Filter', to }),
    table(['Name', '#Children', '#Data'], rows, stat.num_children > 0 ? 'None on this page.' : none),
    nextPage(more && znodeLink(path, { prefix, after: names.at(-1) })),
  )
}

/** @param {any} stat */
function statFacts(stat) {
  return facts([
    ['Version', stat.version],
    ['Changed', time(stat.mtime_ms)],
    ['Created', time(stat.ctime_ms)],
    ['Ephemeral', stat.ephemeral_owner === '0' ? 'no' : ['of session ', sessionLink(stat.ephemeral_owner)]],
    ['Zxid of the change', stat.mzxid],
    ['Zxid of the creation', stat.czxid],
    ['Version of children', stat.cversion],
    ['Version of the ACL', stat.aversion],
  ])
}

/** @param {any[]} entries */
function aclTable(entries) {
  const rows = entries.map(({ scheme, id, permissions }) => [name(`${scheme}:${id}`), permissions])
  return table(['Identity', 'Permissions'], rows, 'No entries.')
}

/**
 * Returns the buttons for a znode. Flags are changed only on their own screen, which checks them.
 * @param {any} node
 */
function buttons(node) {
  const { path } = node
  const [isFlags, namespace, set] = FLAGS.exec(path) ?? []
  if (isFlags) return [el('a', { href: address('flags', { namespace, set }) }, 'Change it on the screen Flags')]

  const parent = crumbs(path).at(-1)?.[1]
  return [
    parent && button('Delete', () => deleteZnode(node, parent), { kind: 'danger' }),
    button('New child', () => createChild(path)),
    isEditable(node) && button('Edit', () => editData(node), { kind: 'main' }),
  ]
}

/** @param {any} change */
function changeItem({ zxid, kind, path }) {
  const mood = kind === 'deleted' ? 'bad' : kind === 'created' ? 'good' : 'plain'
  return el(
    'li',
    {},
    badge(kind, mood),
    ' ',
    el('a', { href: znodeLink(path) }, name(path)),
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

/** @param {import('./screen.js').Screen} screen */
export function start(screen) {
  if (screen.parameter('view')) return startKeys(screen)

  const path = screen.parameter('path') || root()
  const prefix = screen.parameter('prefix')
  const after = screen.parameter('after')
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
    const [node, listing, acl] = await Promise.all([
      screen.read('/v1/znode', { path }),
      screen.read('/v1/children', { path, prefix, after, limit: PAGE, stats: true }),
      // The ACL may need another permission than the data.
      screen.read('/v1/acl', { path }).then(({ acl }) => aclTable(acl), problem),
    ])

    const value = valueView(node.data, node.encoding, `data-${node.stat.mzxid}-${path}`)
    const byFile = command('set', [path], { file: 'FILE' })
    const hint = !isEditable(node) && el('p', { class: 'quiet' }, 'To change them: ', el('code', {}, byFile))
    const content = [
      card('Data', value, hint),
      (listing.stat.num_children > 0 || path === root()) && children(listing, prefix),
    ]
    const details = [card('Changes here and below', live), card('Stat', statFacts(node.stat)), card('ACL', acl)]
    screen.show(
      {
        title: path === '/' ? 'Data' : path,
        crumbs: crumbs(path),
        buttons: buttons(node),
        command: command('get', [path]),
      },
      path === root() && dataTabs('znodes'),
      pathInput(path),
      el('div', { class: 'columns' }, el('div', { class: 'stack' }, content), el('div', { class: 'stack' }, details)),
    )
  })
}
