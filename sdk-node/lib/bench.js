// `quorate/recipe/testing`: runs a recipe's real component in a test, with sessions and a clock.
//
// The child process `quorate recipe bench` builds the recipe and has the state machine. All benches
// of a test file share it. New recipes get a copy of this file, so it uses only Node's modules.
// Absent: faults (`quorate recipe sim` has them).
const { spawn } = require('node:child_process')
const path = require('node:path')
const readline = require('node:readline')
const { fileURLToPath } = require('node:url')

/** A call, a hook or the build has failed. */
class RecipeError extends Error {
  constructor(code, detail) {
    super(`${code}: ${detail}`)
    this.name = 'RecipeError'
    this.code = code
    this.detail = detail
  }
}

/** The child process. It keeps Node alive only while a request waits, and exits with Node. */
class Connection {
  #child
  #waiting = []
  #failure

  constructor() {
    const program = process.env.QUORATE_BIN || 'quorate'
    this.#child = spawn(program, ['recipe', 'bench'], { stdio: ['pipe', 'pipe', 'inherit'] })
    this.#child.on('error', (error) => {
      const advice = 'install the package quorate-server, or set QUORATE_BIN to the program'
      this.#fail(`cannot start ${program}: ${error.code}; ${advice}`)
    })
    this.#child.on('close', (code, signal) => {
      this.#fail(`\`${program} recipe bench\` has exited (${signal ?? code}); see its output`)
    })

    // A pipe breaks only if the process has gone, which the other listeners report.
    this.#child.stdin.on('error', () => {})
    readline.createInterface({ input: this.#child.stdout }).on('line', (line) => {
      this.#waiting.shift()(JSON.parse(line))
      if (this.#waiting.length === 0) this.#keepAlive('unref')
    })
  }

  async request(request) {
    const { result, error } = await new Promise((resolve) => {
      if (this.#failure) return resolve(this.#failure)

      this.#child.stdin.write(`${JSON.stringify(request)}\n`)
      this.#waiting.push(resolve)
      this.#keepAlive('ref')
    })
    if (error) throw new RecipeError(error.code, error.message)
    return result
  }

  #keepAlive(action) {
    for (const handle of [this.#child, this.#child.stdin, this.#child.stdout]) handle[action]()
  }

  #fail(message) {
    this.#failure ??= { error: { code: 'bench', message } }
    for (const resolve of this.#waiting.splice(0)) resolve(this.#failure)
  }
}

let connection

function request(fields) {
  connection ??= new Connection()
  return connection.request(fields)
}

const locate = (recipe) => path.resolve(recipe instanceof URL ? fileURLToPath(recipe) : recipe)
const isBytes = (value) => ArrayBuffer.isView(value)

function encode(value) {
  if (value === undefined) return ''
  return Buffer.from(isBytes(value) ? value : JSON.stringify(value)).toString('hex')
}

/** Returns JSON as its value, and other data as bytes. */
function decode(hex, isRaw = false) {
  const bytes = Buffer.from(hex, 'hex')
  if (isRaw) return bytes
  try {
    return JSON.parse(new TextDecoder('utf-8', { fatal: true }).decode(bytes))
  } catch {
    return bytes
  }
}

/** `types/bench.d.ts` describes the methods. */
class Bench {
  #id
  /** The waiting calls whose arguments were bytes. */
  #rawCalls = new Set()

  constructor(id) {
    this.#id = id
  }

  static async start(recipe = '.', { config } = {}) {
    return new Bench(await request({ op: 'start', recipe: locate(recipe), config: encode(config) }))
  }

  #run(op, fields) {
    return request({ op: 'run', bench: this.#id, step: { op, ...fields } })
  }

  session() {
    return this.#run('session')
  }

  async call(session, method, args) {
    const { reply } = await this.#run('call', { session, method, args: encode(args) })
    if (reply === undefined) throw new RecipeError('bench', `${method} waits; use bench.wait()`)
    return decode(reply, isBytes(args))
  }

  async wait(session, method, args) {
    const { call, reply } = await this.#run('call', { session, method, args: encode(args) })
    if (call === undefined) {
      throw new RecipeError('bench', `${method} has answered at once: ${Buffer.from(reply, 'hex')}`)
    }

    if (isBytes(args)) this.#rawCalls.add(call)
    return call
  }

  async answer(call) {
    const reply = await this.#run('answer', { call })
    return reply === null ? undefined : decode(reply, this.#rawCalls.has(call))
  }

  async query(method, args) {
    return decode(await this.#run('query', { method, args: encode(args) }), isBytes(args))
  }

  async cancel(call) {
    await this.#run('cancel', { call })
  }

  async close(session) {
    await this.#run('close', { session })
  }

  async expire(session) {
    await this.#run('expire', { session })
  }

  async advance(ms) {
    await this.#run('advance', { ms })
  }

  async upgrade(recipe) {
    await request({ op: 'upgrade', bench: this.#id, recipe: locate(recipe) })
  }

  now() {
    return this.#run('now')
  }

  async get(path, { raw = false } = {}) {
    const data = await this.#run('get', { path })
    return data === null ? undefined : decode(data, raw)
  }

  paths() {
    return this.#run('paths')
  }

  async events() {
    const rows = await this.#run('events')
    return rows.map(([topic, payload]) => ({ topic, payload: decode(payload) }))
  }

  async notices() {
    const rows = await this.#run('notices')
    return rows.map(([session, payload]) => ({ session, payload: decode(payload) }))
  }

  async cost() {
    const cost = await this.#run('cost')
    return { run: cost.export, fuel: cost.fuel, hostCalls: cost.host_calls }
  }
}

module.exports = { Bench, RecipeError }
