// Runs the scenarios of `core/binding/conformance`, whose README describes them. All SDKs behave in the same way.
const assert = require('node:assert/strict')
const { createHash } = require('node:crypto')
const { EventEmitter, on, once } = require('node:events')
const fs = require('node:fs')
const path = require('node:path')
const test = require('node:test')
const quorate = require('quorate')
const { startServer } = require('quorate/testing')
const { parse, stringify } = require('../lib/json')
const { useServer } = require('./helper')

const folder = path.join(__dirname, '../../core/binding/conformance')
const deadlineMs = 60_000
const open = useServer({ own: true })

const camelCase = (name) => name.replace(/_(\w)/g, (_, letter) => letter.toUpperCase())
const named = (args) => Object.fromEntries(Object.entries(args).map(([name, value]) => [camelCase(name), value]))
/** The fields of a step that are options of the call. */
const pick = (step, ...names) =>
  named(Object.fromEntries(names.filter((name) => name in step).map((name) => [name, step[name]])))

function toData(value = '') {
  if (typeof value === 'string') return value
  return value.base64 === undefined ? value.repeat.repeat(value.count) : Buffer.from(value.base64, 'base64')
}

function fromData(data) {
  if (data === undefined) return null
  if (data.length > 1000) return { sha256: createHash('sha256').update(data).digest('hex') }
  const text = data.toString()
  return Buffer.from(text).equals(data) ? text : { base64: data.toString('base64') }
}

const fromStat = ({ version, numChildren, ephemeralOwner, mzxid }) => ({
  version,
  num_children: numChildren,
  ephemeral: ephemeralOwner !== 0n,
  mzxid: String(mzxid),
})

const toStep = ({ data, number, create, ...step }) => ({
  ...step,
  ...(data !== undefined && { data: toData(data) }),
  ...(number !== undefined && { number: BigInt(number) }),
  ...(create && { create: named(create) }),
})

const acquire = {
  lock: (client, wait, { key, keys = key, ...options }) => client[wait ? 'lock' : 'tryLock'](keys, options),
  semaphore: (client, wait, { key, limit, ...options }) =>
    client.semaphore(key, { limit })[wait ? 'acquire' : 'tryAcquire'](options),
  election: (client, wait, { key, ...options }) => client.election(key)[wait ? 'campaign' : 'tryCampaign'](options),
  barrier: (client, _, { key, parties, ...options }) => client.barrier(key).enter(parties, options),
  group: (client, _, { group, id, ...options }) => client.group(group).join(id, options),
  assignment: (client, _, { group, id, ...options }) => client.assignment(group).join(id, options),
}

const untilAborted = (signal) => signal.aborted || once(signal, 'abort')

async function first(items, signal) {
  const late = once(signal, 'abort').then(() => assert.fail('nothing in time'))
  const { value } = await Promise.race([items.next(), late])
  await items.return()
  return value
}

/** The loops, with the functions that the README of the scenarios describes. */
const loops = {
  'queue.work': (client, { key }, note, options) =>
    client.queue(key).work(({ data, attempts }) => note({ data, attempts }), options),
  'election.run': (client, { key }, note, options) =>
    client.election(key).run(async (lease) => {
      note({ token: String(lease.token) })
      await untilAborted(lease.signal)
    }, options),
  'assignment.run': (client, { group, id }, note, options) => {
    const consume = async (owned) => {
      await owned.commit(7)
      note({ partition: owned.partition, epoch: String(owned.epoch), offset: owned.offset?.toString() })
      await untilAborted(owned.signal)
    }
    return client.assignment(group).member(id).run(consume, options)
  },
  'assignment.plan': (client, { group }, note, options) =>
    client.assignment(group).planWith(({ members, resources }) => {
      note({ members: members.length })
      return [{ resource: resources[0].resource, partition: 0, members: [members[0].id] }]
    }, options),
}

/** One function for each operation. `made` has the clients, watches, leases and jobs by their names. */
const operations = {
  async connect(step, { made, server, signal }) {
    if (server.web) return made.set(step.client ?? 'a', server.web.connect(`http://${server.endpoints[0]}`))
    const options = { ...pick(step, 'timeout_ms', 'sessionless'), connectTimeoutMs: deadlineMs, signal }
    const client = await quorate.connect(server.endpoints[(step.node ?? 1) - 1], options)
    made.set(step.client ?? 'a', client)
    return { state: client.state }
  },
  close: (_, { client }) => client.close(),
  create: async (step, { client, signal }) => {
    const options = pick(step, 'mode', 'ttl_ms', 'sequential', 'acl')
    return { path: (await client.create(step.path, toData(step.data), { ...options, signal })).path }
  },
  get: async (step, { client, signal }) => {
    const { data, stat } = await client.get(step.path, { ...pick(step, 'local'), signal })
    return { ...fromStat(stat), data: fromData(data) }
  },
  exists: async (step, { client, signal }) => {
    const stat = await client.exists(step.path, { ...pick(step, 'local'), signal })
    return stat && fromStat(stat)
  },
  set: async (step, { client, signal }) =>
    fromStat(await client.set(step.path, toData(step.data), { ...pick(step, 'version'), signal })),
  delete: (step, { client, signal }) => client.delete(step.path, { ...pick(step, 'version'), signal }),
  children: (step, { client, signal }) => client.children(step.path, { ...pick(step, 'prefix'), signal }),
  get_acl: async (step, { client, signal }) => (await client.getAcl(step.path, { signal })).acl,
  set_acl: async (step, { client, signal }) => {
    await client.setAcl(step.path, step.acl, { ...pick(step, 'version'), signal })
  },
  async txn({ when = [], then = [], or_else: orElse = [] }, { client, signal }) {
    const lists = { when: when.map(toStep), steps: then.map(toStep), orElse: orElse.map(toStep) }
    const { succeeded, steps } = await client.txn(lists, { signal })
    return { succeeded, steps: steps.map(({ kind, path }) => ({ kind, path })) }
  },
  async watch(step, { client, made, signal }) {
    const options = pick(step, 'recursive', 'with_values')
    if (step.since !== undefined) options.since = BigInt(step.since)
    const watch = client.watch(step.path, { ...options, signal })
    await watch.ready()
    made.set(step.watch, watch)
  },
  async next(step, { made }) {
    const { value } = await made.get(step.watch).next()
    return { kind: value.kind, path: value.path, zxid: String(value.zxid), data: fromData(value.data) }
  },
  async stop(step, { made }) {
    await made.get(step.watch).return()
  },
  async acquire(step, { client, made, signal }) {
    const { try: noWait = false, ...args } = step.args
    const lease = await acquire[step.kind](client, !noWait, { ...named(args), signal })
    if (!lease) return null
    made.set(step.lease, lease)
    return { token: String(lease.token), path: lease.paths[0] }
  },
  release: (step, { made }) => made.get(step.lease).release(),
  async lost(step, { made, signal }) {
    assert((await made.get(step.lease).lost({ signal })) instanceof quorate.LeaseLostError)
  },
  async take({ job: name, args }, { client, made, signal }) {
    const { key, try: noWait = false, ...options } = args
    const job = await client.queue(key)[noWait ? 'tryTake' : 'take']({ ...named(options), signal })
    if (!job) return null
    made.set(name, job)
    return { data: job.data, attempts: job.attempts }
  },
  ack: (step, { made }) => made.get(step.job).ack(),
  nack: (step, { made }) => made.get(step.job).nack(step.reason, pick(step, 'delay_ms')),
  serve(step, { client, made }) {
    const calls = new EventEmitter()
    const notes = on(calls, 'call')
    const stop = new AbortController()
    const note = (what) => calls.emit('call', what)
    const running = loops[step.kind](client, step.args, note, { signal: stop.signal })
    made.set(step.service, { notes, running, stop })
  },
  async called(step, { made, signal }) {
    const late = once(signal, 'abort').then(() => assert.fail('no call in time'))
    return (await Promise.race([made.get(step.service).notes.next(), late])).value[0]
  },
  async end(step, { made }) {
    made.get(step.service).stop.abort()
    await made.get(step.service).running
  },
  offline: (_, { client }) => client.pause(),
  online: (_, { client }) => client.resume(),
  async settings(step, { client, made }) {
    made.set(client, await client.settings(step.app, pick(step, 'defaults', 'local')))
  },
  edit: async (step, { client, made }) => made.get(client).update(step.edits),
  values: (_, { client, made }) => made.get(client).values,
  flush: (_, { client, made }) => made.get(client).flush({ timeoutMs: deadlineMs }),
  conflict: (_, { client, made, signal }) => first(made.get(client).conflicts, signal),
  problem: (_, { client, made, signal }) => first(made.get(client).problems, signal),
  request: async (step, { client, signal }) =>
    parse(await client.requestJson(step.name, stringify(step.args), { signal })),
}
for (const command of ['kill', 'restart', 'pause', 'resume']) {
  operations[command] = async (step, { server }) => server[command](step.node)
}

const replace = (value, text, by) => parse(stringify(value).replaceAll(text, by))

/** Whether a result is as expected: an object has at least these fields. */
function matches(expected, actual) {
  if (Array.isArray(expected)) {
    return (
      Array.isArray(actual) && expected.length === actual.length && expected.every((one, i) => matches(one, actual[i]))
    )
  }
  if (expected === null || typeof expected !== 'object') return expected === (actual ?? null)
  if ('greater_than' in expected) return BigInt(actual) > BigInt(expected.greater_than)
  return Boolean(actual) && Object.entries(expected).every(([name, value]) => matches(value, actual[name]))
}

function check(step, result) {
  const shown = () => `expected ${stringify(step.expect)}, got ${stringify(result ?? null)}`
  if ('expect' in step) assert(matches(step.expect, result), shown())
}

class Scenario {
  #made = new Map()
  #saved = new Map()
  #tasks = new Map()

  constructor(server) {
    this.server = server
  }

  /** Puts saved values in the place of their names. */
  #resolve(value) {
    if (value === null || typeof value !== 'object') return value
    if (Array.isArray(value)) return value.map((one) => this.#resolve(one))
    if ('saved' in value) return this.#saved.get(value.saved)
    return Object.fromEntries(Object.entries(value).map(([name, field]) => [name, this.#resolve(field)]))
  }

  async #repeat(step, signal) {
    let result
    for (let i = 0; i < (step.repeat ?? 1); i++) {
      const once = 'repeat' in step ? replace(step, '$i', i) : step
      const client = this.#made.get(step.client ?? 'a')
      result = await operations[step.do](once, { client, made: this.#made, server: this.server, signal })
      if (step.do === 'next') check(step, result)
    }
    return result
  }

  async #perform(step) {
    if (step.do === 'start') {
      const stop = new AbortController()
      const result = this.#repeat(step.step, stop.signal)
      result.catch(() => {})
      this.#tasks.set(step.task, { result, stop })
      return null
    }
    const task = this.#tasks.get(step.task)
    if (step.do === 'finish') return task.result
    if (step.do === 'cancel') return task.stop.abort(Object.assign(new Error('cancelled'), { code: 'Cancelled' }))
    return this.#repeat(step, AbortSignal.timeout(deadlineMs))
  }

  /** Closes the settings, whose requests would keep the process running. */
  close() {
    for (const [name, made] of this.#made) {
      if (typeof name !== 'string') made.close()
    }
  }

  async run(given) {
    const step = this.#resolve(given)
    if (step.fails) {
      const failed = (error) => matches(step.fails, { code: error.code, retry: error.retry, subject: error.path })
      await assert.rejects(this.#perform(step), (error) => failed(error) || assert.fail(`${error}: ${error.code}`))
      return
    }
    const result = await this.#perform(step)
    check(step, result)
    for (const [name, field] of Object.entries(step.save ?? {})) this.#saved.set(name, result[field])
  }
}

async function runSteps(t, server, steps) {
  const scenario = new Scenario(server)
  t.after(() => scenario.close())
  for (const [number, step] of steps.entries()) {
    try {
      await scenario.run(step)
    } catch (error) {
      error.message = `step ${number}, ${stringify(step)}: ${error.message}`
      throw error
    }
  }
}

for (const file of fs.readdirSync(folder).filter((name) => name.endsWith('.json'))) {
  const { nodes, steps, web } = parse(fs.readFileSync(path.join(folder, file), 'utf8'))
  test(`conformance: ${file}`, async (t) => {
    const server = nodes === 1 ? open.server() : await startServer({ nodes })
    t.after(() => nodes === 1 || server.stop())
    await runSteps(t, server, steps)
  })

  if (web) {
    test(`conformance of quorate/web: ${file}`, async (t) => {
      const server = { endpoints: open.server().endpoints, web: await import('quorate/web') }
      const withOwnApp = (step) => ('app' in step ? { ...step, app: `web-${step.app}` } : step)
      await runSteps(t, server, steps.map(withOwnApp))
    })
  }
}
