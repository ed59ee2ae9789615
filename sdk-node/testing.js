// A real cluster for tests, on free ports, without any file that stays. Absent: production settings.
const { spawn } = require('node:child_process')
const { randomUUID } = require('node:crypto')
const { once } = require('node:events')
const { accessSync, constants } = require('node:fs')
const path = require('node:path')
const readline = require('node:readline')
const consumers = require('node:stream/consumers')
const { fileURLToPath } = require('node:url')
const { toProblem } = require('./lib/assignment')
const check = require('./lib/check')
const { connectLazy } = require('./lib/connect')
const { planJson } = require('./lib/consumer')
const { parse, toResult } = require('./lib/json')

const asyncDispose = Symbol.asyncDispose ?? Symbol.for('nodejs.asyncDispose')
const startOptions = { nodes: check.positive, timeoutMs: check.positive }

/** The first start on a machine compiles the recipes, which takes an unoptimised server on a busy machine a minute. */
const START_TIMEOUT_MS = 180_000

function isProgram(file) {
  try {
    accessSync(file, constants.X_OK)
    return true
  } catch {
    return false
  }
}

/** Finds the server: in QUORATE_BIN, in PATH, or in the target folder of the checkout that this package lies in. */
function findServer() {
  if (process.env.QUORATE_BIN) {
    if (isProgram(process.env.QUORATE_BIN)) return process.env.QUORATE_BIN
    throw new Error(`QUORATE_BIN names no program: ${process.env.QUORATE_BIN}`)
  }
  const name = process.platform === 'win32' ? 'quorate.exe' : 'quorate'
  const target = process.env.CARGO_TARGET_DIR ?? path.join(__dirname, '..', 'target')
  const folders = [
    ...(process.env.PATH ?? '').split(path.delimiter),
    path.join(target, 'debug'),
    path.join(target, 'release'),
  ]
  const found = folders.map((folder) => path.join(folder, name)).find(isProgram)
  if (found) return found
  throw new Error('the server `quorate` was not found: put it into PATH, or its path into the variable QUORATE_BIN')
}

/** A running cluster. */
class Server {
  #process
  #ended
  #client

  constructor(process, ended, { endpoints }) {
    this.#process = process
    this.#ended = ended
    /** The addresses of the nodes. */
    this.endpoints = endpoints
    /** The connection string. */
    this.target = `quorate://${endpoints.join(',')}`
  }

  #command(name, node) {
    this.#process.stdin.write(`${name} ${check.integer(1, this.endpoints.length)('node', node)}\n`)
  }

  /** Creates an empty namespace for one test. Returns its connection string as `target`, and `remove`. */
  async namespace() {
    this.#client ??= connectLazy(this.target, { sessionless: true })
    const { admin } = this.#client
    const name = `test-${randomUUID()}`
    await admin.createNamespace(name)

    const remove = () => admin.removeNamespace(name)
    return { target: `${this.target}?namespace=${name}`, remove, [asyncDispose]: remove }
  }

  /** Kills a node. The nodes are numbered from 1. */
  kill(node) {
    this.#command('kill', node)
  }

  /** Starts a killed node again, with its data. */
  restart(node) {
    this.#command('restart', node)
  }

  /** Stops a node's process, as if its machine hung. */
  pause(node) {
    this.#command('pause', node)
  }

  /** Lets a paused node continue. */
  resume(node) {
    this.#command('resume', node)
  }

  /** Stops all nodes, and deletes their data. */
  async stop() {
    await this.#client?.close()
    this.#process.ref()
    this.#process.kill('SIGTERM')
    await this.#ended
  }

  async [asyncDispose]() {
    await this.stop()
  }
}

/** Starts a cluster of one node, or of several, and waits until it serves. */
async function startServer(options) {
  const { nodes = 1, timeoutMs = START_TIMEOUT_MS } = check.options(options, startOptions)
  const program = findServer()
  const args = ['dev', '--output', 'json', '--random-ports', '--commands', '--nodes', String(nodes)]
  const server = spawn(program, args, { stdio: ['pipe', 'pipe', 'pipe'] })

  let log = ''
  server.stderr.on('data', (text) => {
    log = (log + text).slice(-4000)
  })
  // Shows what the tests are waiting for. Later lines, such as those about killed nodes, would only be noise.
  server.stderr.once('data', (text) => {
    const [first] = String(text).split('\n')
    if (first.startsWith('Starting')) console.error(`quorate: ${first}`)
  })

  // With `--commands` the cluster ends when its standard input is closed, so it never outlives this process.
  server.stdin.on('error', () => {})
  const ended = new Promise((resolve) => {
    server.once('error', resolve)
    server.once('close', resolve)
  })

  const started = new Promise((resolve) => readline.createInterface({ input: server.stdout }).once('line', resolve))
  const deadline = new Promise((resolve) => setTimeout(resolve, timeoutMs, 'timeout').unref())
  const line = await Promise.race([started, deadline, ended.then((why) => why ?? 'ended')])

  try {
    const running = new Server(server, ended, JSON.parse(line))
    // Nothing here keeps the process of the tests alive.
    for (const handle of [server, server.stdin, server.stdout, server.stderr]) handle.unref()
    return running
  } catch {
    server.kill('SIGTERM')
    throw new Error(`${program} did not start (${line}): ${log.trim() || 'it wrote no message'}`)
  }
}

/** A shell command that passes each problem to descriptor 3, and the answer back. */
const RELAY = `while problem=$(head -n 1) && [ -n "$problem" ]; do
  printf '%s\\n' "$problem" >&3 && head -n 1 <&3 || exit
done`

/** Answers each problem with a line. If the planner throws, the line is empty, which ends the simulation. */
async function answer(planner, channel, signal) {
  // A simulation that has ended reports the reason itself.
  channel.on('error', () => {})
  for await (const line of readline.createInterface({ input: channel })) {
    let plan = ''
    try {
      plan = planJson(await planner(toProblem(parse(line)), { signal }))
    } finally {
      channel.write(`${plan}\n`)
    }
  }
}

/** Runs `quorate part simulate` with a function for `planWith`, which is called in this process. Returns the report. */
async function simulate(scenarioFile, planner) {
  const file = scenarioFile instanceof URL ? fileURLToPath(scenarioFile) : check.text('scenarioFile', scenarioFile)
  check.callback('planner', planner)
  const args = ['part', 'simulate', '--output', 'json', '--planner', RELAY, '--', file]
  const simulation = spawn(findServer(), args, { stdio: ['ignore', 'pipe', 'pipe', 'pipe'] })
  const channel = simulation.stdio[3]

  const ended = new AbortController()
  simulation.once('exit', () => ended.abort())
  try {
    const [[code], report, errors] = await Promise.all([
      once(simulation, 'exit'),
      consumers.text(simulation.stdout),
      consumers.text(simulation.stderr),
      answer(planner, channel, ended.signal),
    ])
    if (code !== 0) throw new Error(`the simulation has failed: ${errors.trim()}`)
    return toResult(parse(report))
  } finally {
    channel.destroy()
  }
}

module.exports = { findServer, simulate, startServer }
