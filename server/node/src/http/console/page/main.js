// Shows the screen of the address, and handles the menu, links and keys.
//
// A screen is a function that gets a `Screen` (screen.js).
import * as access from './access.js'
import { address, go, link, namespace } from './address.js'
import { read } from './api.js'
import * as cluster from './cluster.js'
import { login } from './dialogs.js'
import { el } from './dom.js'
import * as flags from './flags.js'
import * as locks from './locks.js'
import * as metrics from './metrics.js'
import * as overview from './overview.js'
import * as partitions from './partitions.js'
import * as queues from './queues.js'
import * as recipes from './recipes.js'
import { readStatus, Screen } from './screen.js'
import * as sessions from './sessions.js'
import * as settings from './settings.js'
import { readable } from './text.js'
import * as tree from './tree.js'

/** The screens by their names in the address. @type {Map<string, (screen: Screen) => void>} */
const SCREENS = new Map([
  ['overview', overview.start],
  ['locks', locks.startLocks],
  ['elections', locks.startElections],
  ['queues', queues.start],
  ['partitions', partitions.start],
  ['flags', flags.start],
  ['settings', settings.start],
  ['data', tree.start],
  ['tree', tree.start],
  ['cluster', cluster.start],
  ['sessions', sessions.start],
  ['recipes', recipes.start],
  ['access', access.start],
  ['metrics', metrics.start],
])

/** The entries of the menu for screens that have none of their own. */
const ENTRY_OF = new Map([
  ['tree', 'data'],
  ['metrics', 'overview'],
])

const element = (/** @type {string} */ id) => /** @type {HTMLElement} */ (document.getElementById(id))
const main = element('screen')
const toggle = element('toggle')
const chooser = /** @type {HTMLSelectElement} */ (element('namespace').querySelector('select'))
const entries = [...element('menu').querySelectorAll('a')]

const screenOf = (/** @type {{pathname: string}} */ url) => url.pathname.split('/').at(-1) ?? ''
const folderOf = (/** @type {{pathname: string}} */ url) => url.pathname.replace(/[^/]*$/, '')
const currentEntry = () => ENTRY_OF.get(screenOf(location)) ?? screenOf(location)

let leave = new AbortController()

/** Shows the screen of the current address. */
function open() {
  leave.abort()
  leave = new AbortController()
  toggle.setAttribute('aria-expanded', 'false')
  chooser.value = namespace()

  let title = 'Quorate'
  for (const entry of entries) {
    const isCurrent = screenOf(entry) === currentEntry()
    entry.href = link(screenOf(entry))
    entry.ariaCurrent = isCurrent ? 'page' : null
    if (isCurrent) title = entry.textContent ?? title
  }

  const start = SCREENS.get(screenOf(location))
  if (start) return start(new Screen(leave.signal, title))
  main.replaceChildren(el('h1', {}, 'No such screen'), el('p', {}, 'The menu has all screens.'))
  main.removeAttribute('aria-busy')
}

async function showIdentity() {
  const { identities } = await read('/v1/whoami').catch(() => ({ identities: [] }))
  const proven = identities.findLast((/** @type {string} */ who) => !/^(super|ip:|world:)/.test(who))
  element('identity').textContent = proven ? readable(proven) : 'Log in'
}

async function showNamespaces() {
  const { namespaces } = await read('/v1/namespaces').catch(() => ({ namespaces: [] }))
  const all = new Set(['', ...namespaces, namespace()])
  chooser.replaceChildren(...[...all].map((value) => el('option', { value }, readable(value) || '(default)')))
  chooser.value = namespace()
  element('namespace').hidden = all.size === 1
}

document.addEventListener('click', (event) => {
  const target = event.target instanceof Element ? event.target.closest('a') : null
  const isPlain = event.button === 0 && !(event.ctrlKey || event.metaKey || event.shiftKey || event.altKey)
  if (target?.origin !== location.origin || folderOf(target) !== folderOf(location) || target.hash || !isPlain) return
  event.preventDefault()
  go(target.href)
})

document.addEventListener('keydown', (event) => {
  const isTyping = event.target instanceof HTMLElement && event.target.closest('input, textarea, select, dialog')
  if (isTyping || event.ctrlKey || event.metaKey || event.altKey) return
  const entry = entries[Number(event.key) - 1]
  if (entry) go(entry.href)
  if (event.key === '/') {
    event.preventDefault()
    main.querySelector('input')?.focus()
  }
})

addEventListener('popstate', open)
addEventListener('navigated', () => {
  open()
  main.focus({ preventScroll: true })
  scrollTo(0, 0)
})
addEventListener('identity', () => {
  showIdentity()
  open()
})

toggle.onclick = () => toggle.setAttribute('aria-expanded', String(toggle.ariaExpanded !== 'true'))
chooser.onchange = () => go(address(currentEntry(), { namespace: chooser.value }))
element('identity').onclick = login

showIdentity()
showNamespaces()
// If this fails, so does the screen, which then says why.
readStatus().catch(() => {})
open()
