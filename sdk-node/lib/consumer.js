// A member of an assignment that runs a function for each of its partitions. Absent: the loop (`service.js`).
const { finish, queue } = require('./calls')
const check = require('./check')
const { parse, stringify } = require('./json')
const { waiting } = require('./recipe')

/** A partition that a member owns, until `signal` is aborted. */
class ActivePartition {
  #service
  #task

  constructor({ service, task, input, signal }) {
    this.#service = service
    this.#task = task
    this.resource = input.resource
    this.partition = input.partition
    this.epoch = BigInt(input.epoch)
    this.offset = input.offset === null ? null : BigInt(input.offset)
    this.signal = signal
  }

  /** Whether the function may continue. This asks the clock, so it is right even before the signal is aborted. */
  get isHeld() {
    return this.#service.owns(this.#task)
  }

  async #ask(name, args, options) {
    const { signal } = check.options(options, waiting)
    return parse(await finish(this.#service.request(queue, this.#task, name, stringify(args)), signal))
  }

  /** Stores how far it is processed. This is possible until the function ends, also after a release. */
  async commit(offset, options) {
    await this.#ask('commit', { offset: check.id('offset', offset) }, options)
  }

  /** Reports its load, which the strategy `weighted` balances and planners see. */
  async reportLoad(load, options) {
    await this.#ask('report_load', { load: check.count('load', load) }, options)
  }

  /** For `step.guard`: the transaction is applied only while this member owns the partition. */
  async fence(options) {
    const { path, token } = await this.#ask('fence', {}, options)
    return { paths: [path], token: BigInt(token) }
  }
}

/** A member that hasn't joined yet. */
class JoiningMember {
  #recipe
  #args

  constructor(recipe, args) {
    this.#recipe = recipe
    this.#args = args
  }

  /** Joins, and calls `body` for each partition that this member owns, until the loop is stopped. */
  async run(body, options) {
    check.callback('body', body)
    await this.#recipe.serve('assignment.run', this.#args, options, {}, async (task) => {
      await body(new ActivePartition(task))
    })
  }
}

/** Converts the result of a planner to JSON. */
function planJson(plan) {
  if (!Array.isArray(plan)) {
    throw check.refuse(TypeError, 'plan', 'must be an array of objects with resource, partition and members')
  }
  const toChange = ({ resource, partition, members }) => ({
    resource: check.text('resource', resource),
    partition: check.count('partition', partition),
    members: check.texts('members', members),
  })
  return stringify(plan.map(toChange))
}

module.exports = { ActivePartition, JoiningMember, planJson }
