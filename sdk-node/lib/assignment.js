// Partition assignment: the members of a group share the partitions of its resources. Absent: planning, which the cluster
// does.
const { finish, queue, unwrap } = require('./calls')
const check = require('./check')
const { JoiningMember, planJson } = require('./consumer')
const { parse, stringify, toResult } = require('./json')
const { Lease } = require('./lease')
const { Recipe, request, waiting } = require('./recipe')
const { Stream } = require('./stream')

const uint32 = check.integer(0, 2 ** 32 - 1)

/** Returns a check for objects that have a number for each name. */
const numbers = (number) => (name, value) => {
  if (value === null || typeof value !== 'object' || Array.isArray(value)) {
    throw check.refuse(TypeError, name, 'must be an object with a number for each name')
  }
  return Object.fromEntries(Object.entries(value).map(([key, one]) => [key, number(`${name}.${key}`, one)]))
}

const settings = {
  partitions: uint32,
  replicas: check.positive,
  strategy: check.text,
  spread: check.text,
  spreadSoft: check.flag,
  tags: check.texts,
  near: check.texts,
  memberMax: uint32,
  tolerance: uint32,
  apart: check.texts,
  together: check.text,
  states: (name, value) => Object.entries(numbers(check.positive)(name, value)),
  config: check.json,
}

const groupSettings = {
  handoverMs: check.positive,
  movesMax: uint32,
  lostMax: uint32,
  stepInMs: check.count,
  confirmMs: check.count,
}

const joining = {
  region: check.text,
  zone: check.text,
  rack: check.text,
  capacity: check.positive,
  max: check.positive,
  limits: numbers(check.count),
  tags: check.texts,
  meta: check.json,
  graceMs: check.positive,
  takeover: check.flag,
}

/** Reads a list of objects that have a value for each of these names. */
function list(name, value, table) {
  if (!Array.isArray(value)) throw check.refuse(TypeError, name, 'must be an array')
  return value.map((one) => {
    check.options(one, table, name)
    return Object.entries(table).map(([field, read]) => read(field, one[field]))
  })
}

// The names of limits, weights and rules aren't converted, because users choose them.
const toMember = ({ limits = {}, ...member }) => ({ tags: [], unconfirmed: 0, ...toResult(member), limits })
const toOwner = ({ member, ...owner }) => ({ ...toResult(owner), member: toMember(member) })
const toPartition = (partition) => ({ leader: null, targets: null, ...toResult(partition) })
const toPlan = ({ refused = {}, ...plan }) => ({ ...toResult(plan), refused })
const toOrder = ({ order: kind, ...order }) => ({ kind, state: '', leader: null, ...toResult(order) })
const toOffset = ({ partition, offset, end, lag }) => {
  const wide = (value) => (value === undefined ? null : BigInt(value))
  return { partition, offset: wide(offset), end: wide(end), lag: wide(lag) }
}
const toResource = ({ pins = {}, states, ...resource }) => {
  const { id, ...info } = toResult(resource)
  return {
    spread: null,
    tags: [],
    near: [],
    apart: [],
    together: null,
    config: null,
    ...info,
    pins,
    states: Object.fromEntries(states),
  }
}
const toGroup = ({ plans = [], ...group }) => {
  const none = { resources: [], maintenance: null, planning: null, movesMax: 0, lostMax: 0 }
  const planner = { planner: null, plannerDue: null, plannerDueMs: null, plannerFailure: null }
  const times = { stepInMs: 10_000, confirmMs: 0, overdueReleases: 0 }
  return { ...none, ...planner, ...times, ...toResult(group), plans: plans.map(toPlan) }
}
const toProblem = ({ inputs, members, resources }) => ({
  inputs: BigInt(inputs),
  members: members.map(toMember),
  resources: resources.map(({ partitions, ...more }) => ({ ...more, partitions: partitions.map(toPartition) })),
})

const place = { resource: check.text, partition: uint32, epoch: check.id }

/** A member of an assignment. Iterate over it to learn what it has to do with partitions. */
class PartitionMembership extends Lease {
  #client
  #orders
  #received = []
  #reading
  #ended = false

  constructor(lease, client) {
    super(lease)
    this.#client = client
  }

  /** Whether it was a member before and came back within its grace period. */
  get rejoined() {
    return Lease.rejoined(this)
  }

  async #read() {
    this.#orders ??= unwrap(Lease.orders(this))
    const batch = await finish(this.#orders.next(queue, 256))
    this.#ended = batch.length === 0
    this.#received.push(...batch)
  }

  async #next() {
    while (this.#received.length === 0 || !this.isHeld) {
      // Orders that were read ahead are void after a loss or a release, which ends the stream.
      this.#received.length = 0
      if (this.#ended) return { done: true, value: undefined }
      this.#reading ??= this.#read().finally(() => {
        this.#reading = undefined
      })
      await this.#reading
    }
    return { done: false, value: toOrder(parse(this.#received.shift())) }
  }

  /** Leaving a loop keeps the orders that have arrived for the next one. */
  [Symbol.asyncIterator]() {
    return { next: () => this.#next() }
  }

  async #ask(name, args, options) {
    return parse(await Lease.request(this, this.#client, name, args, options))
  }

  /** Reports that one or more orders were carried out. Returns false if one doesn't hold any more. */
  async confirm(orders, options) {
    const table = { ...place, kind: check.text, state: check.text, leader: (_, id) => id }
    const toArgument = (order) => {
      const { kind, ...more } = check.options(order, table, 'orders')
      return { order: kind, ...more }
    }
    return this.#ask('assignment.confirm', { orders: [orders].flat().map(toArgument) }, options)
  }

  /** Returns the partitions that this member owns. */
  async owned(resource, options) {
    const owned = await this.#ask('assignment.owned', { resource: check.text('resource', resource) }, options)
    return owned.map((one) => ({ resource, ...toResult(one) }))
  }

  /** For `step.guard`: the transaction is applied only while this member owns the partition. */
  async fence({ resource, partition, epoch }, options) {
    const args = {
      resource: check.text('resource', resource),
      partition: uint32('partition', partition),
      epoch: check.id('epoch', epoch),
    }
    const { path, token } = await this.#ask('assignment.fence', args, options)
    return { paths: [path], token: BigInt(token) }
  }

  /** Reports the loads of its partitions, which the strategy `weighted` balances and planners see. */
  async reportLoad(resource, loads, options) {
    const { signal, dimension } = check.options(options, { dimension: check.text, ...waiting })
    const pairs = list('loads', loads, { partition: uint32, load: uint32 })
    const args = { resource: check.text('resource', resource), loads: pairs, dimension }
    await this.#ask('assignment.report_load', args, { signal })
  }

  /** Gives its partitions to others before it stops. Returns false if no member can take the rest. */
  async drain(options) {
    return this.#ask('assignment.drain_own', {}, options)
  }
}

/** Who owns which partition. It is kept up to date, and answers without asking the cluster. */
class RoutingTable {
  #native

  constructor(native) {
    this.#native = native
  }

  #answer(answer, convert) {
    return answer === null ? null : convert(parse(unwrap(answer)))
  }

  /** Returns the owner of a key's partition; null while it has none. */
  owner(resource, key) {
    return this.#answer(this.#native.owner(check.text('resource', resource), check.data('key', key)), toOwner)
  }

  /** Returns the owner of a partition; null while it has none. */
  ownerOf(resource, partition) {
    const answer = this.#native.ownerOf(check.text('resource', resource), uint32('partition', partition))
    return this.#answer(answer, toOwner)
  }

  partitions(resource) {
    const answer = this.#native.partitions(check.text('resource', resource))
    return this.#answer(answer, (partitions) => partitions.map(toPartition))
  }

  members() {
    return this.#answer(this.#native.members(), (members) => members.map(toMember))
  }

  /** Reads the table again, for instance after a receiver has refused an epoch. */
  async refresh(options) {
    const { signal } = check.options(options, waiting)
    await finish(this.#native.refresh(queue), signal)
  }

  /** Follows a resource: first all partitions, then those that have changed. */
  changes(resource, options) {
    const { signal } = check.options(options, waiting)
    const source = (async () => unwrap(this.#native.changes(check.text('resource', resource))))()
    return new Stream(source, (changed) => parse(changed).map(toPartition), signal)
  }
}

/** A group whose members share the partitions of its resources. */
class Assignment {
  #client
  #args
  #recipe

  constructor(client, group, options) {
    this.#client = client
    this.#args = { group: check.text('group', group), ...check.options(options, { instance: check.text }) }
    this.#recipe = new Recipe(client, this.#args)
  }

  async #request(name, args, options, { table, convert = (value) => value } = {}) {
    const { signal, ...more } = check.options(options, { ...table, ...waiting })
    return convert(await request(this.#client, name, { ...this.#args, ...args, ...more }, signal))
  }

  #ofResource(name, resource, options, more) {
    return this.#request(name, { resource: check.text('resource', resource) }, options, more)
  }

  #ofMember(name, id, options) {
    return this.#request(name, { id: check.text('id', id) }, options)
  }

  /** Lists the names of all groups. */
  async groups(options) {
    return this.#request('assignment.groups', {}, options)
  }

  /** Returns the settings of the group and its latest plans. */
  async info(options) {
    return this.#request('assignment.info', {}, options, { convert: toGroup })
  }

  async members(options) {
    return this.#request('assignment.members', {}, options, { convert: (members) => members.map(toMember) })
  }

  /** Returns the settings of a resource. */
  async resource(resource, options) {
    return this.#ofResource('assignment.resource', resource, options, { convert: toResource })
  }

  /** Creates a resource, and the group if it is the first. It has one partition by default. */
  async create(resource, options) {
    const args = { resource: check.text('resource', resource), partitions: 1 }
    await this.#request('assignment.create', args, options, { table: { ...settings, ifAbsent: check.flag } })
  }

  /** Changes settings of a resource. What isn't given stays. */
  async configure(resource, options) {
    await this.#ofResource('assignment.configure', resource, options, { table: settings })
  }

  /** Changes settings of the group. What isn't given stays. */
  async configureGroup(options) {
    await this.#request('assignment.configure_group', {}, options, { table: groupSettings })
  }

  /** Sets what the partitions need of a dimension, from the first on. */
  async weigh(resource, weights, options) {
    if (!Array.isArray(weights)) throw check.refuse(TypeError, 'weights', 'must be an array of numbers')
    const args = { resource: check.text('resource', resource), weights: weights.map((one) => uint32('weights', one)) }
    await this.#request('assignment.weigh', args, options, { table: { dimension: check.text } })
  }

  /** Deletes a resource with its partitions and offsets. */
  async delete(resource, options) {
    await this.#ofResource('assignment.delete', resource, options)
  }

  /** Deletes a group without members, with all its resources. */
  async deleteGroup(options) {
    await this.#request('assignment.delete_group', {}, options)
  }

  /** Joins the group. The session is a member until the lease is released. */
  async join(id, options) {
    return this.#recipe.acquire('assignment', { id: check.text('id', id) }, options, joining, PartitionMembership)
  }

  /** Returns a member whose `run` joins, and calls a function for each of its partitions. */
  member(id, options) {
    return new JoiningMember(this.#recipe, { id: check.text('id', id), ...check.options(options, joining) })
  }

  /** Gives a member's partitions to others, one after another. */
  async drain(id, options) {
    await this.#ofMember('assignment.drain', id, options)
  }

  /** Gives partitions to a drained member again. */
  async undrain(id, options) {
    await this.#ofMember('assignment.undrain', id, options)
  }

  /** Makes a member the owner of a partition whenever it is present; null removes the pin. */
  async pin(resource, partition, id, options) {
    const args = { partition: uint32('partition', partition), id: id === null ? null : check.text('id', id) }
    await this.#request('assignment.pin', { resource: check.text('resource', resource), ...args }, options)
  }

  /** Moves no partition for the sake of balance; `undo` ends that. Without `resource` this is for the whole group. */
  async freeze(options) {
    await this.#request('assignment.freeze', {}, options, { table: { resource: check.text, undo: check.flag } })
  }

  /** During maintenance only partitions without an owner are assigned; `undo` ends it. */
  async maintenance(options) {
    await this.#request('assignment.maintenance', {}, options, { table: { undo: check.flag } })
  }

  /** Reads the routing table, and keeps it up to date as long as it is referenced. */
  async table(options) {
    const { signal } = check.options(options, waiting)
    return new RoutingTable(await finish(this.#client.table(queue, stringify(this.#args)), signal))
  }

  /** Waits until every partition has its owner, none moves, and no plan is due. */
  async waitUntilSettled(resource, options) {
    await this.#ofResource('assignment.wait_until_settled', resource, options)
  }

  /** Stores how far partitions are processed. With `rewind` offsets may be lower than the stored ones. */
  async commit(resource, offsets, options) {
    const args = { offsets: list('offsets', offsets, { partition: uint32, offset: check.id, epoch: check.id }) }
    const all = { resource: check.text('resource', resource), ...args }
    await this.#request('assignment.commit', all, options, { table: { rewind: check.flag } })
  }

  /** Sets offsets to any value: those of some partitions, or one for all. Their owners get new epochs. */
  async setOffsets(resource, offsets, options) {
    const args = Array.isArray(offsets)
      ? { offsets: list('offsets', offsets, { partition: uint32, offset: check.id }) }
      : { all: check.id('offsets', offsets) }
    await this.#request('assignment.set_offsets', { resource: check.text('resource', resource), ...args }, options)
  }

  /** Stores where partitions end. The lag is counted from there. Ends go back only with `reset`. */
  async ends(resource, ends, options) {
    const args = { ends: list('ends', ends, { partition: uint32, end: check.id }) }
    const all = { resource: check.text('resource', resource), ...args }
    await this.#request('assignment.ends', all, options, { table: { reset: check.flag } })
  }

  /** Returns how far each partition is processed. */
  async offsets(resource, options) {
    const convert = (offsets) => offsets.map(toOffset)
    return this.#ofResource('assignment.offsets', resource, options, { convert })
  }

  /** Plans the resources with the strategy `external` by a function, until the loop is stopped. */
  async planWith(planner, options) {
    check.callback('planner', planner)
    const table = { name: check.text, timeLimitMs: check.positive }
    await this.#recipe.serve('assignment.plan', {}, options, table, async ({ input, signal }) =>
      planJson(await planner(toProblem(input), { signal })),
    )
  }

  /** Returns what a planner of your own needs to know. */
  async problem(options) {
    return this.#request('assignment.problem', {}, options, { convert: toProblem })
  }

  /** Proposes other members for partitions. Changes that break a rule are refused one by one. */
  async propose(changes, options) {
    const fields = { ...place, members: check.texts }
    const named = list('changes', changes, fields).map((values) =>
      Object.fromEntries(Object.keys(fields).map((name, at) => [name, values[at]])),
    )
    const table = { inputs: check.id, cause: check.text, last: check.flag }
    const convert = ({ refused, ...done }) => ({ ...done, refused: refused ?? {} })
    return this.#request('assignment.propose', { changes: named }, options, { table, convert })
  }
}

module.exports = { Assignment, PartitionMembership, RoutingTable, toProblem }
