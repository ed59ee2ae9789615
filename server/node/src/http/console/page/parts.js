// What several screens show: cards, tables, numbers, buttons, commands to copy.
import { go, link } from './address.js'
import { now } from './api.js'
import { el, svg } from './dom.js'
import { age, count, readable, time } from './text.js'

/** @typedef {import('./dom.js').Child} Child */
/** @typedef {'good' | 'bad' | 'warn' | 'plain'} Mood */

/**
 * Text that another client has chosen. Its writing direction doesn't affect the text around it.
 * @param {string} text
 */
export function name(text) {
  return el('bdi', {}, text === '' ? '(empty)' : readable(text))
}

/**
 * Data of another client in one line.
 * @param {any} value
 */
export function data(value) {
  if (value === null || value === undefined) return '–'
  const text = typeof value === 'string' ? value : JSON.stringify(value)
  return el('bdi', { class: 'data' }, readable(text.length > 300 ? `${text.slice(0, 300)} …` : text))
}

/** @param {(Child | Child[])[]} children */
export const quiet = (...children) => el('span', { class: 'quiet' }, ...children)

/** @param {(Child | Child[])[]} children */
export const inline = (...children) => el('span', {}, ...children)

/**
 * Shows how long ago something happened, and its time as a hint.
 * @param {number | null | undefined} ms Since 1970.
 */
export function since(ms, suffix = '') {
  return ms ? el('time', { title: time(ms) }, age(now() - ms), suffix) : '–'
}

/**
 * A part of a screen.
 * @param {string | Child[]} heading A title, or a title with buttons.
 * @param {(Child | Child[])[]} children
 */
export function card(heading, ...children) {
  const [title, ...buttons] = [heading].flat()
  const head = title && el('div', { class: 'head' }, el('h2', {}, title), actions(...buttons))
  return el('section', { class: 'card' }, head, ...children)
}

/** @param {Child[]} buttons */
export const actions = (...buttons) => el('div', { class: 'actions' }, ...buttons)

/**
 * @param {string} text
 * @param {() => void} onclick
 * @param {{about?: string, kind?: 'main' | 'danger'}} options `about`: the object, for those who don't see the row.
 */
export function button(text, onclick, { about, kind } = {}) {
  const label = about === undefined ? undefined : `${text} ${readable(about)}`
  return el('button', { type: 'button', onclick, class: kind, 'aria-label': label }, text)
}

/**
 * A table whose first column names its rows. A column whose name begins with `#` has numbers, and one without a name
 * has buttons. On narrow screens, the other cells follow the first like words, each with the name of its column.
 * @param {string[]} columns
 * @param {Child[][]} rows
 * @param {Child} otherwise What to show without rows.
 */
export function table(columns, rows, otherwise) {
  if (rows.length === 0) return typeof otherwise === 'string' ? el('p', { class: 'quiet' }, otherwise) : otherwise

  const kinds = columns.map((column) => (column === '' ? 'buttons' : column.startsWith('#') ? 'number' : undefined))
  const names = columns.map((column) => column.replace('#', ''))
  const head = names.map((column, at) =>
    el('th', { scope: 'col', class: kinds[at] }, column || el('span', { class: 'unseen' }, 'Actions')),
  )
  const row = (/** @type {Child[]} */ cells) =>
    el('tr', {}, ...cells.map((cell, at) => el('td', { 'data-column': names[at], class: kinds[at] }, cell)))
  return el('table', {}, el('thead', {}, el('tr', {}, ...head)), el('tbody', {}, ...rows.map(row)))
}

/**
 * Says how many entries of a list are left out.
 * @param {number} all
 * @param {number} shown
 */
export const rest = (all, shown) =>
  all > shown && el('p', { class: 'quiet' }, `${count(all - shown)} more are not shown.`)

/** @param {string | false | null | undefined} href */
export const nextPage = (href) => (href ? el('p', {}, el('a', { href }, 'Next page')) : null)

/** @param {[string, Child | Child[]][]} facts */
export function facts(facts) {
  return el('dl', {}, ...facts.map(([name, value]) => el('div', {}, el('dt', {}, name), el('dd', {}, value))))
}

/**
 * The few numbers that matter most on a screen.
 * @param {{label: string, value: Child, mood?: Mood | false, href?: string}[]} all
 */
export function tiles(...all) {
  const tile = (/** @type {typeof all[number]} */ { label, value, mood, href }) =>
    el(href ? 'a' : 'div', { class: 'tile', href }, el('span', {}, label), el('strong', { class: mood }, value))
  return el('div', { class: 'tiles' }, ...all.map(tile))
}

/**
 * @param {string} text
 * @param {Mood} mood
 */
export function badge(text, mood) {
  return el('span', { class: `badge ${mood}` }, text)
}

/**
 * A count that stands out unless it is 0.
 * @param {number | undefined} number
 * @param {Mood} mood
 */
export const marked = (number, mood) => (number ? badge(count(number), mood) : number === 0 ? '0' : '–')

/**
 * A horizontal bar. Its first part is strong, and a second one pale.
 * @param {number[]} parts
 * @param {number} full The sum that fills the whole width.
 */
export function bar([strong, pale = 0], full) {
  const width = (/** @type {number} */ value) => `${((100 * value) / Math.max(full, 1)).toFixed(2)}%`
  return svg(
    'svg',
    { class: 'bar', 'aria-hidden': 'true' },
    svg('rect', { class: 'pale', width: width(strong + pale), height: '100%', rx: 3 }),
    svg('rect', { width: width(strong), height: '100%', rx: 3 }),
  )
}

/**
 * Links to the views of one screen.
 * @param {[Child, string, boolean][]} all Text, address, and whether it is the current one.
 */
export function tabs(all) {
  const links = all.map(([text, href, isCurrent]) => el('a', { href, 'aria-current': isCurrent && 'page' }, text))
  return el('nav', { class: 'tabs', 'aria-label': 'Views' }, ...links)
}

/**
 * An input that opens a screen.
 * @param {{label: string, value?: string, action: string, to: (typed: string) => string}} form
 */
export function search({ label, value = '', action, to }) {
  const input = el('input', {
    value,
    placeholder: label,
    'aria-label': label,
    spellcheck: 'false',
    autocomplete: 'off',
  })
  const onsubmit = (/** @type {Event} */ event) => {
    event.preventDefault()
    go(to(input.value.trim()))
  }
  const id = `search-${encodeURIComponent(label + value)}`
  return el('form', { class: 'search', id, onsubmit }, input, el('button', { type: 'submit' }, action))
}

/** @param {string} id */
export const sessionLink = (id) => el('a', { href: link('sessions', { session: id }) }, id)

/** @param {string} text */
async function copy(text) {
  if (navigator.clipboard) return navigator.clipboard.writeText(text)
  // Without TLS, browsers offer the clipboard only on the machine itself.
  const area = el('textarea', {}, text)
  document.body.append(area)
  area.select()
  document.execCommand('copy')
  area.remove()
}

/**
 * The command that does the same as the screen, with a button that copies it.
 * @param {string} text
 */
export function commandLine(text) {
  const onclick = async (/** @type {Event} */ event) => {
    const button = /** @type {HTMLButtonElement} */ (event.currentTarget)
    await copy(text)
    button.textContent = 'Copied'
    setTimeout(() => (button.textContent = 'Copy'), 1500)
  }
  // Lines break between words, and not after the dashes of an option.
  const words = text.split(/( )/).map((word) => (word === ' ' ? word : el('span', {}, word)))
  return el('p', { class: 'command' }, el('code', {}, words), el('button', { type: 'button', onclick }, 'Copy'))
}

/**
 * What a screen shows without data: what would be here, and the command that adds some.
 * @param {string} text
 * @param {string} command
 */
export function empty(text, command) {
  return el('div', { class: 'empty' }, el('p', {}, text), commandLine(command))
}
