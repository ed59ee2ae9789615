// What all recipes have in common: requests by name for one key of one instance. Absent: the recipes (`recipes.js`).
const os = require('node:os')
const path = require('node:path')
const { finish, queue, unwrap } = require('./calls')
const check = require('./check')
const { parse, toArguments, toResult } = require('./json')
const { Lease } = require('./lease')
const { serve } = require('./service')
const { Stream } = require('./stream')

const waiting = { signal: check.signal }

/** By default a holder is described by its host, process and program, as on the command line. */
const holderDefaults = {
  meta: { host: os.hostname(), pid: process.pid, program: path.basename(process.argv[1] ?? process.argv0) },
}

/** Warns once of a path in the connection string, which recipes ignore. */
function warnOfSharedRecipes(native) {
  const warning = native.takeNamespaceWarning()
  if (warning) process.emitWarning(warning, 'QuorateWarning')
}

/** Makes a request by its name. The result is parsed JSON as the cluster sent it. */
async function request(native, name, args, signal) {
  return parse(await finish(native.request(queue, name, toArguments(args)), signal))
}

/** Waits for a lease; null if it must not wait and the lease is taken. */
async function acquire(native, name, args, signal, LeaseClass = Lease) {
  warnOfSharedRecipes(native)
  const lease = await finish(native.acquire(queue, name, toArguments(args)), signal)
  return lease ? new LeaseClass(lease, native, args) : null
}

/** Follows a stream of JSON. */
function observe(native, name, args, options, convert = toResult) {
  const { signal } = check.options(options, waiting)
  const source = (async () => unwrap(native.observe(name, toArguments(args))))()
  return new Stream(source, (item) => convert(parse(item)), signal)
}

/** A lock, queue, counter or the like, by its key. */
class Recipe {
  #native
  #args

  constructor(native, args) {
    this.#native = native
    this.#args = args
    warnOfSharedRecipes(native)
  }

  /** Makes a request. `options` are checked by `table`, which need not list `signal`. */
  async request(name, args, options, table) {
    const { signal, ...more } = check.options(options, { ...table, ...waiting })
    return toResult(await request(this.#native, name, { ...this.#args, ...args, ...more }, signal))
  }

  async acquire(name, args, options, table, LeaseClass) {
    const { signal, ...more } = check.options(options, { ...table, ...waiting })
    return acquire(this.#native, name, { ...this.#args, ...args, ...more }, signal, LeaseClass)
  }

  /** Follows a stream of JSON. `convert` gets the items as the cluster sent them. */
  observe(name, options, convert = toResult) {
    return observe(this.#native, name, this.#args, options, convert)
  }

  /** Runs a loop. `call` gets each task, and the native client with this recipe's arguments. */
  async serve(name, args, options, table, call) {
    const checked = check.options(options, { ...table, ...waiting, onError: check.callback })
    const all = { ...this.#args, ...args, ...checked }
    return serve(this.#native, name, all, (task) => call(task, this.#native, this.#args))
  }

  async takeJobs(args, options, table) {
    const { signal, ...more } = check.options(options, { ...table, ...waiting })
    return finish(this.#native.takeJobs(queue, toArguments({ ...this.#args, ...args, ...more })), signal)
  }
}

module.exports = { acquire, holderDefaults, observe, Recipe, request, waiting }
