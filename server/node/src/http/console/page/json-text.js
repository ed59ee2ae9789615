// Reads and replaces parts of a JSON text. All the rest stays as it was written: its layout, its order, and numbers that
// are too large for JavaScript.

/** @typedef {(string | number)[]} Path Keys and indexes, from the top. */
/** @typedef {{start: number, end: number}} Span */

/** A string, a bracket, or any other value. Commas and colons say nothing new in valid JSON. */
const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\]]|[^\s{}[\],:"]+/g

/**
 * Returns where the values directly inside an object or an array are. The keys of an object count as values.
 * @param {string} text
 * @param {Span} span
 */
function inside(text, span) {
  /** @type {Span[]} */
  const found = []
  const offset = span.start + 1
  let depth = 0
  let start = 0
  for (const { 0: token, index } of text.slice(offset, span.end - 1).matchAll(TOKEN)) {
    if (depth === 0) start = offset + index
    if (token === '{' || token === '[') depth += 1
    if (token === '}' || token === ']') depth -= 1
    if (depth === 0) found.push({ start, end: offset + index + token.length })
  }
  return found
}

/**
 * @param {string} text
 * @param {Path} path
 * @returns {Span | undefined}
 */
function locate(text, path) {
  if (path.length === 0) return { start: text.search(/\S/), end: text.trimEnd().length }
  const parent = locate(text, path.slice(0, -1))
  if (!parent) return undefined

  const step = path[path.length - 1]
  const parts = inside(text, parent)
  if (typeof step === 'number') return parts[step]
  const key = parts.findLastIndex(({ start, end }, at) => at % 2 === 0 && JSON.parse(text.slice(start, end)) === step)
  return key < 0 ? undefined : parts[key + 1]
}

/**
 * Returns the spaces at the beginning of the line that has this position.
 * @param {string} text
 * @param {number} position
 */
function indentAt(text, position) {
  const line = text.slice(text.lastIndexOf('\n', position) + 1, position)
  return line.slice(0, line.length - line.trimStart().length)
}

/**
 * Returns the text of a value, moved to the left margin; empty if it is missing.
 * @param {string} text Valid JSON.
 * @param {Path} path
 */
export function textAt(text, path) {
  const span = locate(text, path)
  return span ? text.slice(span.start, span.end).replaceAll(`\n${indentAt(text, span.start)}`, '\n') : ''
}

/**
 * Returns the text with another value. One that is missing is added at the end of its object or array.
 * @param {string} text Valid JSON.
 * @param {Path} path
 * @param {string} value Valid JSON.
 */
export function withValue(text, path, value) {
  const indented = (/** @type {string} */ indent) => value.trim().replaceAll('\n', `\n${indent}`)
  const old = locate(text, path)
  if (old) return text.slice(0, old.start) + indented(indentAt(text, old.start)) + text.slice(old.end)

  const parent = locate(text, path.slice(0, -1))
  if (!parent) throw new Error(`The document has no ${path.slice(0, -1).join('/')}.`)
  const step = path[path.length - 1]
  const key = typeof step === 'string' ? `${JSON.stringify(step)}: ` : ''
  const last = inside(text, parent).at(-1)
  if (!last) {
    const outer = indentAt(text, parent.start)
    const content = `\n${outer}  ${key}${indented(`${outer}  `)}\n${outer}`
    return text.slice(0, parent.start + 1) + content + text.slice(parent.end - 1)
  }

  const indent = indentAt(text, last.start)
  const separator = text.slice(parent.start, last.start).includes('\n') ? `,\n${indent}` : ', '
  return text.slice(0, last.end) + separator + key + indented(indent) + text.slice(last.end)
}

/**
 * Parses JSON for display. If the browser can, a whole number that is too large for JavaScript becomes an object that
 * `JSON.stringify` writes with all its digits.
 * @param {string} text
 */
export function parseExactly(text) {
  const raw = Reflect.get(JSON, 'rawJSON')
  /** @type {(key: string, value: any, context?: {source?: string}) => any} */
  const keepDigits = (_, value, { source = '' } = {}) =>
    raw && /^-?\d+$/.test(source) && !Number.isSafeInteger(value) ? raw(source) : value
  return JSON.parse(text, keepDigits)
}
