// Requests to this node. The user's token is kept in this tab only, and sent with each request.
import { address } from './address.js'
import { parseExactly } from './json-text.js'

const TOKEN = 'quorate-token'

/** A node that hasn't answered a read after this time counts as lost, in ms. It gives up by itself after 8 s. */
const READ_DEADLINE = 10_000

/** A request that was refused or not answered. */
export class Refused extends Error {
  /**
   * @param {string} code The name of an error code.
   * @param {string} detail
   */
  constructor(code, detail) {
    super(detail)
    this.code = code
  }

  /** Whether another token may help. */
  get needsPermission() {
    return this.code === 'NoAuth' || this.code === 'AuthFailed'
  }
}

export const token = {
  /** @returns {string} */
  get: () => sessionStorage.getItem(TOKEN) ?? '',
  /** @param {string} secret Empty: none. */
  set: (secret) => (secret ? sessionStorage.setItem(TOKEN, secret) : sessionStorage.removeItem(TOKEN)),
}

/**
 * The token has a header of its own, because a proxy may use `Authorization` for its password.
 * @returns {Record<string, string>}
 */
const credentials = () => (token.get() ? { 'x-quorate-token': token.get() } : {})

/** How far the node's clock is ahead of the browser's, in ms. */
let clockOffset = 0

/** Returns the time of the node, in ms since 1970. Ages would be wrong with the clock of some browsers. */
export const now = () => Date.now() + clockOffset

/** @param {Response} response */
function adjustClock(response) {
  const offset = Date.parse(response.headers.get('date') ?? '') - Date.now()
  // The header has only whole seconds.
  if (!Number.isNaN(offset)) clockOffset = Math.abs(offset) < 3000 ? 0 : offset
}

/**
 * Returns why a response is a refusal. One that isn't ours comes from a proxy.
 * @param {Response} response
 */
async function refusal(response) {
  const text = await response.text()
  try {
    const { code, detail } = JSON.parse(text).error
    return new Refused(code, detail)
  } catch {
    if (response.status >= 502 && response.status <= 504) return unanswered()
    const isPlain = response.headers.get('content-type')?.startsWith('text/plain')
    return new Refused(`HTTP ${response.status}`, isPlain ? text : 'A proxy has refused the request. Reload the page.')
  }
}

const unanswered = () => new Refused('ConnectionLoss', 'The node does not answer.')

/**
 * @param {string} path From the root of the node, which may be below a path of a proxy.
 * @param {RequestInit} request
 */
async function send(path, request) {
  let response
  try {
    response = await fetch(`..${path}`, { cache: 'no-store', ...request })
  } catch {
    throw unanswered()
  }

  adjustClock(response)
  if (!response.ok) throw await refusal(response)
  return response
}

/** @param {AbortSignal} [signal] */
const inTime = (signal) => AbortSignal.any([AbortSignal.timeout(READ_DEADLINE), ...(signal ? [signal] : [])])

/**
 * Reads JSON.
 * @param {string} path
 * @param {import('./address.js').Query} [query]
 * @param {AbortSignal} [signal]
 * @returns {Promise<any>}
 */
export async function read(path, query, signal) {
  const response = await send(address(path, query), { headers: credentials(), signal: inTime(signal) })
  return parseExactly(await response.text())
}

/**
 * Sends JSON, and reads the answer.
 * @param {string} path
 * @param {object} body
 * @param {Record<string, string>} more Further headers.
 * @param {AbortSignal} [signal]
 * @returns {Promise<any>}
 */
async function post(path, body, more, signal) {
  const headers = { ...credentials(), 'content-type': 'application/json', ...more }
  const response = await send(path, { method: 'POST', headers, body: JSON.stringify(body), signal })
  return parseExactly(await response.text())
}

/**
 * Uses a route of the settings, which take their arguments as JSON and need no secret.
 * @param {string} path
 * @param {object} body
 * @param {AbortSignal} [signal]
 */
export const ask = (path, body, signal) => post(path, body, {}, inTime(signal))

/**
 * Makes a change. The secret is read each time, because another node may answer now.
 * @param {string} path
 * @param {object} body
 */
export async function change(path, body) {
  const { csrf } = await read('/v1/whoami')
  try {
    return await post(path, body, { 'x-quorate-csrf': csrf })
  } catch (error) {
    if (!(error instanceof Refused && error.code === 'ConnectionLoss')) throw error
    throw new Refused(error.code, 'There was no answer, so the change may have happened. Look before you repeat it.')
  }
}

/**
 * Calls `report` for each server-sent event until the stream ends.
 * @param {string} path
 * @param {Record<string, string>} query
 * @param {AbortSignal} signal
 * @param {(event: string, data: any) => void} report
 */
export async function follow(path, query, signal, report) {
  const response = await send(address(path, query), { headers: credentials(), signal })
  const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader()
  let text = ''
  for (;;) {
    const part = await reader?.read()
    if (!part || part.done) return
    const events = (text + part.value).split('\n\n')
    text = events.pop() ?? ''
    for (const event of events) {
      const field = (/** @type {string} */ name) =>
        event
          .split('\n')
          .flatMap((line) => (line.startsWith(`${name}: `) ? [line.slice(name.length + 2)] : []))
          .join('\n')
      if (field('data')) report(field('event'), JSON.parse(field('data')))
    }
  }
}

/** @typedef {{labels: Record<string, string>, value: number}} Sample */
/** @typedef {Map<string, Sample[]>} Metrics */

/**
 * Reads this node's metrics, by their names without `quorate_`.
 * @param {AbortSignal} [signal]
 * @returns {Promise<Metrics>}
 */
export async function metrics(signal) {
  const text = await (await send('/metrics', { signal: inTime(signal) })).text()
  const found = new Map()
  for (const line of text.split('\n')) {
    const [, name, labels, value] = /^quorate_(\w+)(?:\{(.*)\})? (\S+)/.exec(line) ?? []
    if (!name) continue
    const pairs = [...(labels ?? '').matchAll(/(\w+)="((?:[^"\\]|\\.)*)"/g)].map(([, key, text]) => [
      key,
      text.replace(/\\(.)/g, (_, escaped) => (escaped === 'n' ? '\n' : escaped)),
    ])
    const samples = found.get(name) ?? []
    samples.push({ labels: Object.fromEntries(pairs), value: Number(value) })
    found.set(name, samples)
  }
  return found
}

/**
 * Returns the value of the sample with these labels.
 * @param {Metrics} numbers
 * @param {string} name
 * @param {Record<string, string>} wanted
 */
export function sample(numbers, name, wanted = {}) {
  const matches = (/** @type {Sample} */ { labels }) => Object.keys(wanted).every((key) => labels[key] === wanted[key])
  return numbers.get(name)?.find(matches)?.value
}
