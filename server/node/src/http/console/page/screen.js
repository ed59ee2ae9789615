// What a screen can do: show its content, and keep it up to date.
//
// A screen ends when the user leaves it: its `signal` is aborted, and nothing of it is shown any more. If loading
// fails, the last content stays, in grey and with its age.
import { Refused, read } from './api.js'
import { login, messageOf } from './dialogs.js'
import { el, update } from './dom.js'
import { actions, button, commandLine, name } from './parts.js'
import { age, readable } from './text.js'

/** @typedef {import('./dom.js').Child} Child */

/**
 * The top and the bottom of a screen.
 * @typedef {object} Frame
 * @property {string} title
 * @property {string} [about] One sentence about what the screen shows.
 * @property {[string, string][]} [crumbs] Text and address of the screens above it.
 * @property {Child[]} [buttons]
 * @property {string} command Shows the same on the command line.
 */

/** Codes which mean that the node can't give current data, whatever is asked. */
const UNAVAILABLE = ['ConnectionLoss', 'NoLeader', 'OperationTimeout', 'Closing', 'Behind', 'NotInitialized']

const main = /** @type {HTMLElement} */ (document.getElementById('screen'))

/** The cluster's last known status. It has the other nodes for the time when this one doesn't answer. @type {any} */
let lastStatus

/** @param {AbortSignal} [signal] */
export async function readStatus(signal) {
  const status = await read('/v1/status', {}, signal)
  if (status.members.length > 0) lastStatus = status
  return status
}

/** Returns the address for clients of this node, for commands that have to name one. */
export function clientAddress() {
  const own = lastStatus?.members.find((/** @type {any} */ member) => member.id === lastStatus.node)
  return own?.client_address ?? 'HOST:2281'
}

/** Returns links to the current screen on the other nodes. */
function otherNodes() {
  const screen = location.pathname.split('/').at(-1)
  /** @type {any[]} */
  const members = lastStatus?.members ?? []
  return members
    .filter((member) => member.id !== lastStatus.node && /^[\w.:[\]-]+$/.test(member.http_address))
    .map((member) => {
      const href = `${location.protocol}//${member.http_address}/console/${screen}${location.search}`
      return el('a', { href }, member.name ? name(member.name) : `node ${member.id}`)
    })
}

/**
 * Shows why something has failed, and what to do.
 * @param {unknown} error
 * @param {number} [shownAt] When the content below it was loaded, by `performance.now()`.
 */
export function problem(error, shownAt) {
  const needsPermission = error instanceof Refused && error.needsPermission
  const isUnavailable = error instanceof Refused && UNAVAILABLE.includes(error.code)
  const heading = needsPermission ? 'Not permitted' : isUnavailable ? 'No current data from this node' : 'Not available'
  const others = isUnavailable ? otherNodes() : []

  return el(
    'div',
    { class: 'problem' },
    el('div', { role: 'alert' }, el('strong', {}, heading), el('p', {}, readable(messageOf(error)))),
    shownAt !== undefined &&
      el('p', {}, `The data below are ${age(performance.now() - shownAt)} old. The page tries again by itself.`),
    others.length > 0 && el('p', { class: 'links' }, 'Try another node: ', ...others),
    needsPermission && button('Log in', login, { kind: 'main' }),
  )
}

export class Screen {
  /**
   * @param {AbortSignal} signal
   * @param {string} title For the time until the screen shows its own.
   */
  constructor(signal, title) {
    /** Aborted when the user leaves the screen. */
    this.signal = signal
    this.title = title
    this.url = new URL(location.href)
    this.isDue = false
    this.wake = () => {}
    /** When the content was loaded. @type {number | undefined} */
    this.loadedAt = undefined

    this.problem = el('div')
    this.content = el('div', { class: 'content' })
    main.replaceChildren(this.problem, this.content)
    main.setAttribute('aria-busy', 'true')
    addEventListener('changed', () => this.again(), { signal })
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
   * Reads JSON for this screen.
   * @param {string} path
   * @param {import('./address.js').Query} [query]
   */
  read(path, query) {
    return read(path, query, this.signal)
  }

  /**
   * @param {Frame} frame
   * @param {(Child | Child[])[]} content
   */
  show({ title, about, crumbs = [], buttons = [], command }, ...content) {
    if (this.signal.aborted) return
    document.title = `${readable(title)} · Quorate`

    const above = crumbs.flatMap(([text, href]) => [el('a', { href }, name(text)), ' / '])
    const heading = el(
      'div',
      {},
      above.length > 0 && el('p', { class: 'crumbs' }, ...above),
      el('h1', {}, readable(title)),
      about && el('p', { class: 'quiet' }, about),
    )
    const same = el('div', { class: 'same' }, el('small', {}, 'The same on the command line'), commandLine(command))
    update(this.content, [el('div', { class: 'title' }, heading, actions(...buttons)), ...content.flat(), same])
  }

  /**
   * Loads and shows now, and again after each `ms`, but not while the page is hidden.
   * @param {number} ms
   * @param {() => Promise<void>} load
   */
  async every(ms, load) {
    document.addEventListener('visibilitychange', () => this.again(), { signal: this.signal })
    this.signal.addEventListener('abort', () => this.wake())

    while (!this.signal.aborted) {
      this.isDue = false
      if (!document.hidden) await this.loadOnce(load)
      if (this.isDue || this.signal.aborted) continue
      await new Promise((resolve) => {
        const timer = setTimeout(resolve, ms)
        this.wake = () => resolve(clearTimeout(timer))
      })
    }
  }

  /** @param {() => Promise<void>} load */
  async loadOnce(load) {
    try {
      await load()
      this.loadedAt = performance.now()
      this.problem.replaceChildren()
      this.content.classList.remove('stale')
    } catch (error) {
      const heading = this.loadedAt === undefined && el('h1', {}, this.title)
      update(this.problem, [heading, problem(error, this.loadedAt)])
      this.content.classList.add('stale')
    }
    if (!this.signal.aborted) main.removeAttribute('aria-busy')
  }
}
