// What several screens show: tables, facts, commands to copy, problems.
import { Refused } from './api.js'
import { login } from './dialogs.js'
import { el } from './dom.js'
import { readable } from './text.js'

/** @typedef {import('./dom.js').Child} Child */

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

/**
 * @param {string} title
 * @param {(Child | Child[])[]} children
 */
export function section(title, ...children) {
  return el('section', {}, el('h2', {}, title), ...children)
}

/**
 * On narrow screens each row becomes a list of its cells, with the names of the columns.
 * @param {string[]} columns
 * @param {Child[][]} rows
 * @param {string} empty What to say without rows.
 */
export function table(columns, rows, empty) {
  if (rows.length === 0) return el('p', { class: 'quiet' }, empty)
  const head = el('tr', {}, ...columns.map((column) => el('th', { scope: 'col' }, column)))
  const row = (/** @type {Child[]} */ cells) =>
    el('tr', {}, ...cells.map((cell, at) => el('td', { 'data-column': columns[at] }, cell)))
  return el('table', {}, el('thead', {}, head), el('tbody', {}, ...rows.map(row)))
}

/** @param {[string, Child | Child[]][]} facts */
export function facts(facts) {
  return el('dl', {}, ...facts.map(([name, value]) => el('div', {}, el('dt', {}, name), el('dd', {}, value))))
}

/**
 * @param {string} text
 * @param {'good' | 'bad' | 'warn' | 'plain'} mood
 */
export function badge(text, mood) {
  return el('span', { class: `badge ${mood}` }, text)
}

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
  return el('p', { class: 'command' }, el('code', {}, text), el('button', { type: 'button', onclick }, 'Copy'))
}

/**
 * Shows why something failed, and what to do.
 * @param {unknown} error
 */
export function problem(error) {
  const { code, message, needsPermission } =
    error instanceof Refused ? error : { code: 'Error', message: String(error), needsPermission: false }
  return el(
    'div',
    { class: 'problem', role: 'alert' },
    el('strong', {}, needsPermission ? 'Not permitted' : readable(code)),
    el('p', {}, readable(message)),
    needsPermission && el('button', { type: 'button', onclick: login }, 'Use a token'),
  )
}
