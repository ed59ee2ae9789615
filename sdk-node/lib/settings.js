// The settings of one user, which follow the user across devices and work offline.
// Absent: the store and the synchronisation, which the native part does.
const { finish, finishInBackground, queue, unwrap } = require('./calls')
const check = require('./check')
const { parse, stringify } = require('./json')
const { waiting } = require('./recipe')
const { Stream } = require('./stream')

function kind(expected, test) {
  return (name, value) => {
    if (!test(value)) throw check.refuse(TypeError, name, `must be ${expected}`)
    return value
  }
}

const opening = {
  store: check.file,
  user: check.text,
  defaults: kind('an object', (value) => typeof value === 'object' && !Array.isArray(value)),
  local: kind('an array of keys', Array.isArray),
  token: kind('a function', (value) => typeof value === 'function'),
}

/** Calls the app's function whenever a token is needed. It keeps nothing alive. */
async function serveTokens(requests, settings, fresh) {
  while ((await finishInBackground(requests.next(queue, 1))).length > 0) {
    try {
      const token = check.text('the token', await fresh())
      settings.deref()?.request('token', token)
    } catch (error) {
      settings.deref()?.request('token_failed', String(error))
    }
  }
}

function toStatus({ pending, online, last_sync_ms: ms, problem }) {
  return { pending, online, lastSync: ms === null ? null : new Date(ms), problem }
}

/** The settings of one user. */
class Settings {
  #native

  constructor(native, user) {
    this.#native = native
    this.user = user
  }

  static async open(client, app, options) {
    const { token, ...rest } = check.options(options, opening)
    const json = stringify({ ...rest, has_token: token !== undefined })
    const native = unwrap(client.settings(check.text('app', app), json))
    if (token) serveTokens(unwrap(native.stream('token_requests')), new WeakRef(native), token)
    return new Settings(native, await finish(native.open(queue)))
  }

  #request(name, argument = '') {
    return parse(unwrap(this.#native.request(name, argument)))
  }

  #stream(name, convert = (item) => item) {
    const source = Promise.resolve(unwrap(this.#native.stream(name)))
    return new Stream(source, (json) => convert(parse(json)))
  }

  get(key) {
    return this.#request('get', check.text('key', key))[0]
  }

  get values() {
    return this.#request('values')
  }

  set(key, value) {
    this.update([{ op: 'set', key, value }])
  }

  remove(key) {
    this.update([{ op: 'remove', key }])
  }

  add(key, value) {
    this.update([{ op: 'add', key, value }])
  }

  discard(key, value) {
    this.update([{ op: 'discard', key, value }])
  }

  increment(key, value = 1) {
    this.update([{ op: 'increment', key, value }])
  }

  update(edits) {
    for (const { op, key, value } of kind('an array', Array.isArray)('edits', edits)) {
      check.text('key', key)
      if (op !== 'remove' && value === undefined) throw check.refuse(TypeError, 'value', 'is missing')
    }
    this.#request('update', stringify(edits))
  }

  async flush(options) {
    const table = { ...waiting, timeoutMs: check.integer(0, 2 ** 32 - 1) }
    const { timeoutMs = 30_000, signal } = check.options(options, table)
    await finish(this.#native.flush(queue, timeoutMs), signal)
  }

  get status() {
    return toStatus(this.#request('status'))
  }

  get statuses() {
    return this.#stream('statuses', toStatus)
  }

  get changes() {
    return this.#stream('changes')
  }

  get conflicts() {
    return this.#stream('conflicts')
  }

  get problems() {
    return this.#stream('problems')
  }

  close() {
    this.#request('close')
  }
}

module.exports = { Settings }
