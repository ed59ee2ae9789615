// Shows the data of a znode as text, JSON or hexadecimal numbers. Large data are shown in parts.
import { el } from './dom.js'
import { parseExactly } from './json-text.js'
import { bytes, readable } from './text.js'

/** Number of characters of text, or of bytes in hexadecimal form, that are shown at first and added by each click. */
const PART = 32 * 1024
const HEX_PART = 4 * 1024

const FORMS = /** @type {const} */ (['text', 'JSON', 'hex'])
/** @typedef {typeof FORMS[number]} Form */

/**
 * @param {string | null} data
 * @param {string | null} encoding
 */
function toBytes(data, encoding) {
  if (data === null) return new Uint8Array()
  if (encoding === 'utf8') return new TextEncoder().encode(data)
  return Uint8Array.from(atob(data), (character) => character.charCodeAt(0))
}

/** @param {Uint8Array} data */
function hex(data) {
  const lines = []
  for (let at = 0; at < data.length; at += 16) {
    const part = [...data.subarray(at, at + 16)]
    const numbers = part.map((byte) => byte.toString(16).padStart(2, '0')).join(' ')
    const text = part.map((byte) => (byte >= 32 && byte < 127 ? String.fromCharCode(byte) : '.')).join('')
    lines.push(`${at.toString(16).padStart(6, '0')}  ${numbers.padEnd(47)}  ${text}`)
  }
  return lines.join('\n')
}

/** @param {string} text */
function parsed(text) {
  try {
    const value = parseExactly(text)
    return typeof value === 'object' && value !== null ? value : undefined
  } catch {
    return undefined
  }
}

/**
 * Creates the view of one version of the data.
 * @param {string | null} data
 * @param {string | null} encoding `utf8` or `base64`.
 * @param {string} id Identifies the version: while it is the same, the view stays as the user has set it.
 */
export function valueView(data, encoding, id) {
  const size = toBytes(data, encoding)
  if (size.length === 0) return el('p', { class: 'quiet', id }, 'No data.')
  const json = encoding === 'utf8' && size.length <= 1 << 20 ? parsed(data ?? '') : undefined
  const body = el('pre', { tabindex: 0, 'aria-label': 'Data' })
  const more = el('button', { type: 'button' })
  const buttons = FORMS.map((form) => el('button', { type: 'button', onclick: () => show(form, 1) }, form))
  /**
   * @param {Form} form
   * @param {number} parts
   */
  const show = (form, parts) => {
    const part = form === 'hex' ? HEX_PART : PART
    const text = form === 'JSON' ? JSON.stringify(json, null, 2) : (data ?? '')
    const length = form === 'hex' ? size.length : text.length
    body.textContent =
      form === 'hex' ? hex(size.subarray(0, parts * part)) : readable(text.slice(0, parts * part), true)
    more.hidden = length <= parts * part
    more.textContent = `Show more (${Math.floor((100 * parts * part) / length)}% are shown)`
    more.onclick = () => show(form, parts * 4)
    for (const [at, button] of buttons.entries()) button.setAttribute('aria-pressed', String(FORMS[at] === form))
  }
  buttons[0].disabled = encoding !== 'utf8'
  buttons[1].disabled = json === undefined
  show(json !== undefined ? 'JSON' : encoding === 'utf8' ? 'text' : 'hex', 1)
  const bar = el('p', { class: 'forms', role: 'group', 'aria-label': 'Form' }, ...buttons, ` ${bytes(size.length)}`)
  return el('div', { id }, bar, body, more)
}
