// Shows the screen of the address, keeps it up to date, and handles links and keys.
//
// A screen is a function that gets a `Screen` and calls its methods. It ends when the user leaves it: its `signal` is
// aborted, and nothing of it is shown any more.
import { read } from './api.js'
import * as cluster from './cluster.js'
import { login } from './dialogs.js'
import { el, update } from './dom.js'
import * as metrics from './metrics.js'
import * as partitions from './partitions.js'
import { commandLine, problem } from './parts.js'
import * as recipes from './recipes.js'
import * as sessions from './sessions.js'
import { readable } from './text.js'
import * as tree from './tree.js'

/** @typedef {import('./dom.js').Child} Child */

/** The screens by their names in the address, in the order of the keys 1 to 6. */
const SCREENS = { cluster, tree, sessions, recipes, partitions, metrics }

const main = /** @type {HTMLElement} */ (document.getElementById('screen'))
const identity = /** @type {HTMLButtonElement} */ (document.getElementById('identity'))
let leave = new AbortController()

/** What a screen can do. */
export class Screen {
  /** @param {AbortSignal} signal */
  constructor(signal) {
    /** Aborted when the user leaves the screen. */
    this.signal = signal
    this.url = new URL(location.href)
    this.isDue = false
    this.wake = () => {}
  }

  /** Loads again as soon as possible. */
  again() {
    this.isDue = true
    this.wake()
  }

  /**
   * A parameter of the address; empty if it is missing.
   * @param {string} name
   */
  parameter(name) {
    return this.url.searchParams.get(name) ?? ''
  }

  /**
   * Shows the screen's content: a title, the command that does the same, and everything else.
   * @param {string} title
   * @param {string} command
   * @param {(Child | Child[])[]} content
   */
  show(title, command, ...content) {
    if (this.signal.aborted) return
    document.title = `${readable(title)} · Quorate`
    update(main, [el('h1', {}, readable(title)), commandLine(command), ...content.flat()])
  }

  /**
   * Loads and shows now, and again after each `ms`, but not while the page is hidden. `load` says why it failed.
   * @param {number} ms
   * @param {() => Promise<void>} load
   */
  async every(ms, load) {
    document.addEventListener('visibilitychange', () => this.again(), { signal: this.signal })
    while (!this.signal.aborted) {
      this.isDue = false
      try {
        if (!document.hidden) await load()
      } catch (error) {
        if (this.signal.aborted) return
        showProblem(problem(error))
      }
      main.removeAttribute('aria-busy')
      if (this.isDue) continue
      await new Promise((resolve) => {
        const timer = setTimeout(resolve, ms)
        this.wake = () => resolve(clearTimeout(timer))
        this.signal.addEventListener('abort', this.wake, { once: true })
      })
    }
  }
}

/**
 * Shows a problem below the title. What was shown before stays, because it is the last known state.
 * @param {Element} problem
 */
function showProblem(problem) {
  const shown = main.querySelector(':scope > .problem')
  if (shown?.textContent === problem.textContent) return
  shown?.remove()
  if (!main.firstElementChild) main.append(el('h1', {}, 'Not available'))
  main.firstElementChild?.after(problem)
}

/** Shows the screen of the current address. */
function open() {
  leave.abort()
  leave = new AbortController()
  const name = location.pathname.split('/')[2]
  const screen = SCREENS[/** @type {keyof typeof SCREENS} */ (name)]
  for (const link of document.querySelectorAll('nav a')) {
    if (link.getAttribute('href') === `/console/${name}`) link.setAttribute('aria-current', 'page')
    else link.removeAttribute('aria-current')
  }
  main.replaceChildren()
  main.setAttribute('aria-busy', 'true')
  if (screen) screen.start(new Screen(leave.signal))
  else main.replaceChildren(el('h1', {}, 'No such screen'), el('p', {}, 'The menu above has all screens.'))
}

/** @param {string} url */
export function go(url) {
  history.pushState(null, '', url)
  open()
  main.focus({ preventScroll: true })
  scrollTo(0, 0)
}

async function showIdentity() {
  try {
    const { identities } = await read('/v1/whoami')
    identity.textContent = readable(identities.findLast((/** @type {string} */ who) => who !== 'super') ?? 'Identity')
  } catch {
    identity.textContent = 'Use a token'
  }
}

document.addEventListener('click', (event) => {
  const link = event.target instanceof Element ? event.target.closest('a') : null
  const isPlain = event.button === 0 && !(event.ctrlKey || event.metaKey || event.shiftKey || event.altKey)
  if (!link?.pathname.startsWith('/console/') || link.origin !== location.origin || link.hash || !isPlain) return
  event.preventDefault()
  go(link.href)
})

document.addEventListener('keydown', (event) => {
  const isTyping = event.target instanceof HTMLElement && event.target.closest('input, textarea, select, dialog')
  if (isTyping || event.ctrlKey || event.metaKey || event.altKey) return
  const name = Object.keys(SCREENS)[Number(event.key) - 1]
  if (name) go(`/console/${name}`)
  if (event.key === '/') {
    event.preventDefault()
    document.querySelector('input')?.focus()
  }
})

addEventListener('popstate', open)
addEventListener('identity', () => {
  showIdentity()
  open()
})
identity.onclick = login
showIdentity()
open()
