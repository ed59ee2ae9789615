// Requests to this node. The user's token is kept in this tab only, and sent with each request.

const TOKEN = 'quorate-token'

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

/** @returns {Record<string, string>} */
const credentials = () => (token.get() ? { authorization: `Bearer ${token.get()}` } : {})

/**
 * @param {string} path
 * @param {Record<string, string | number | boolean | null | undefined>} query
 */
export function address(path, query = {}) {
  const given = Object.entries(query).filter(([, value]) => value !== undefined && value !== null && value !== '')
  const text = new URLSearchParams(given.map(([name, value]) => [name, String(value)])).toString()
  return text ? `${path}?${text}` : path
}

/**
 * @param {string} url
 * @param {RequestInit} request
 */
async function send(url, request) {
  let response
  try {
    response = await fetch(url, { cache: 'no-store', ...request })
  } catch (error) {
    if (request.signal?.aborted) throw error
    throw new Refused('ConnectionLoss', 'This node does not answer. The page tries again by itself.')
  }
  if (response.ok) return response
  const text = await response.text()
  try {
    const { code, detail } = JSON.parse(text).error
    throw new Refused(code, detail)
  } catch (error) {
    throw error instanceof Refused ? error : new Refused(`HTTP ${response.status}`, text || response.statusText)
  }
}

/**
 * Reads JSON.
 * @param {string} path
 * @param {Record<string, string | number | boolean | null | undefined>} [query]
 * @param {AbortSignal} [signal]
 * @returns {Promise<any>}
 */
export async function read(path, query, signal) {
  return (await send(address(path, query), { headers: credentials(), signal })).json()
}

/**
 * Makes a change. The secret is read each time, because another node may answer now.
 * @param {string} path
 * @param {object} body
 * @returns {Promise<any>}
 */
export async function change(path, body) {
  const { csrf } = await read('/v1/whoami')
  const headers = { ...credentials(), 'content-type': 'application/json', 'x-quorate-csrf': csrf }
  return (await send(path, { method: 'POST', headers, body: JSON.stringify(body) })).json()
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

/**
 * Reads this node's metrics, by their names without `quorate_`.
 * @param {AbortSignal} [signal]
 * @returns {Promise<Map<string, Sample[]>>}
 */
export async function metrics(signal) {
  const text = await (await send('/metrics', { signal })).text()
  const found = new Map()
  for (const line of text.split('\n')) {
    const [, name, labels, value] = /^quorate_(\w+)(?:\{(.*)\})? (\S+)/.exec(line) ?? []
    if (!name) continue
    const pairs = [...(labels ?? '').matchAll(/(\w+)="((?:[^"\\]|\\.)*)"/g)].map(([, key, text]) => [key, text])
    const samples = found.get(name) ?? []
    samples.push({ labels: Object.fromEntries(pairs), value: Number(value) })
    found.set(name, samples)
  }
  return found
}
