// The standard recipes that hold leases: semaphores, elections, barriers and groups. Each class is a handle to one key,
// and making it sends nothing. Absent: locks, which are methods of the client; coordination, which the cluster does.
const { leaseName } = require('./bodies')
const check = require('./check')
const { toResult } = require('./json')
const { Leadership, Membership, PermitLease } = require('./leases')
const { holderDefaults, Recipe } = require('./recipe')

const timeout = { timeoutMs: check.count }
const ofInstance = { instance: check.text }

const withoutMode = ({ mode, ...holder }) => holder

/** A number of permits that sessions share. */
class Semaphore {
  #recipe
  #bodies
  #name

  constructor(client, bodies, key, options) {
    const common = check.options(options, { ...ofInstance, limit: check.positive })
    this.#recipe = new Recipe(client, { key: check.text('key', key), ...common })
    this.#bodies = bodies
    this.#name = leaseName('semaphore', key, options)
  }

  #acquire(args, options, table) {
    const all = { permits: check.positive, meta: check.json, ...table }
    return this.#recipe.acquire('semaphore', { ...holderDefaults, ...args }, options, all, PermitLease)
  }

  /** Waits for permits. */
  async acquire(options) {
    return this.#acquire({}, options, timeout)
  }

  /** Takes permits if they are free; null otherwise. With `leaseMs` they come back by themselves after that time. */
  async tryAcquire(options) {
    return this.#acquire({ try: true }, options, { leaseMs: check.positive })
  }

  /** Runs `body` while permits are held. */
  async withPermits(options, body) {
    check.callback('body', body)
    return this.#bodies.run([this.#name], options, (rest) => this.acquire(rest), body)
  }

  async state(options) {
    return this.#recipe.request('semaphore.state', {}, options)
  }

  /** Sets the number of permits, and keeps the semaphore while it isn't used. */
  async resize(limit, options) {
    return this.#recipe.request('semaphore.resize', { to: check.positive('limit', limit) }, options)
  }

  async delete(options) {
    await this.#recipe.request('semaphore.delete', {}, options)
  }

  async holders(options) {
    return (await this.#recipe.request('semaphore.holders', {}, options)).map(withoutMode)
  }

  async waiters(options) {
    return (await this.#recipe.request('semaphore.waiters', {}, options)).map(withoutMode)
  }

  /** Follows the list of holders. */
  observe(options) {
    return this.#recipe.observe('semaphore', options, (holders) => toResult(holders).map(withoutMode))
  }
}

/** Candidates and one leader. */
class Election {
  #recipe
  #bodies
  #name

  constructor(client, bodies, key, options) {
    this.#recipe = new Recipe(client, { key: check.text('key', key), ...check.options(options, ofInstance) })
    this.#bodies = bodies
    this.#name = leaseName('election', key, options)
  }

  #campaign(args, options, table) {
    const all = { id: check.text, data: check.json, priority: check.count, ...table }
    return this.#recipe.acquire('election', args, options, all, Leadership)
  }

  /** Waits until this candidate leads. */
  async campaign(options) {
    return this.#campaign({}, options, timeout)
  }

  /** Leads if there is no leader; null otherwise. */
  async tryCampaign(options) {
    return this.#campaign({ try: true }, options, {})
  }

  /** Runs `body` while this candidate leads. */
  async withLeadership(options, body) {
    check.callback('body', body)
    return this.#bodies.run([this.#name], options, (rest) => this.campaign(rest), body)
  }

  /** Calls `body` whenever this candidate is elected, or every `everyMs` while it leads, until the loop is stopped. */
  async run(body, options) {
    check.callback('body', body)
    const candidate = { id: check.text, data: check.json, priority: check.count }
    const table = { ...candidate, everyMs: check.positive, stopGraceMs: check.count }
    await this.#recipe.serve('election.run', {}, options, table, async ({ service, task }, client, args) => {
      await body(new Leadership(service.lease(task), client, args))
    })
  }

  /** Returns the leader, or null. */
  async leader(options) {
    return this.#recipe.request('election.leader', {}, options)
  }

  /** Lists the candidates in the order in which they would lead. */
  async candidates(options) {
    return this.#recipe.request('election.candidates', {}, options)
  }

  /** Removes the leader, or only the one with this token. Returns it. */
  async depose(options) {
    return this.#recipe.request('election.depose', {}, options, { reason: check.json, token: check.id })
  }

  /** Follows the leadership. No leader is left out. */
  observe(options) {
    return this.#recipe.observe('election', options)
  }
}

/** Four ways to wait for each other: a rendezvous, a double barrier, a gate and a latch. */
class Barrier {
  #recipe

  constructor(client, key, options) {
    this.#recipe = new Recipe(client, { key: check.text('key', key), ...check.options(options, ofInstance) })
  }

  /** Rendezvous: waits until so many wait. */
  async wait(parties, options) {
    await this.#recipe.request('barrier.wait', { parties: check.positive('parties', parties) }, options, timeout)
  }

  /** Double barrier: waits until so many have entered. Releasing the lease waits until all leave. */
  async enter(parties, options) {
    return this.#recipe.acquire('barrier', { parties: check.positive('parties', parties) }, options, timeout)
  }

  /** Closes the gate: `pass` waits. An ephemeral gate opens when this session ends. */
  async close(options) {
    await this.#recipe.request('barrier.close', {}, options, { ephemeral: check.flag })
  }

  /** Opens the gate. Returns whether it was closed. */
  async open(options) {
    return this.#recipe.request('barrier.open', {}, options)
  }

  /** Waits while the gate is closed. */
  async pass(options) {
    await this.#recipe.request('barrier.pass', {}, options, timeout)
  }

  /** Creates a latch that opens after so many count-downs. */
  async setLatch(count, options) {
    await this.#recipe.request('barrier.set_latch', { count: check.positive('count', count) }, options)
  }

  /** Counts the latch down. Returns what is left. */
  async countDown(by = 1, options) {
    return this.#recipe.request('barrier.count_down', { by: check.positive('by', by) }, options)
  }

  async waitForLatch(options) {
    await this.#recipe.request('barrier.wait_for_latch', {}, options, timeout)
  }

  async state(options) {
    return this.#recipe.request('barrier.state', {}, options)
  }
}

/** Names the parts of a change: the cluster's form is `{"joined": member}` or `{"left": [member, reason]}`. */
function toGroupChange(change) {
  const [[kind, value]] = Object.entries(change)
  if (kind === 'members') return { kind, members: toResult(value) }
  return kind === 'left' ? { kind, member: toResult(value[0]), reason: value[1] } : { kind, member: toResult(value) }
}

/** Members with metadata and tags, and who comes and goes. */
class Group {
  #recipe

  constructor(client, group, options) {
    this.#recipe = new Recipe(client, { group: check.text('group', group), ...check.options(options, ofInstance) })
  }

  /** Joins under an id that is unique in the group. */
  async join(id, options) {
    const table = { meta: check.json, tags: check.texts, graceMs: check.positive, takeover: check.flag }
    return this.#recipe.acquire('group', { id: check.text('id', id) }, options, table, Membership)
  }

  /** Lists the members, or only those with a tag. */
  async members(options) {
    return this.#recipe.request('group.members', {}, options, { tag: check.text })
  }

  /** Removes a member. */
  async expel(id, options) {
    await this.#recipe.request('group.expel', { id: check.text('id', id) }, options, { reason: check.json })
  }

  /** Follows the group: first all members, then each change. */
  observe(options) {
    return this.#recipe.observe('group', options, toGroupChange)
  }
}

module.exports = { Barrier, Election, Group, Semaphore }
