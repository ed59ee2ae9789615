// Recipes without leases: queues, counters, shared values, token buckets and ids. Each class is a handle to one key,
// and making it sends nothing. Absent: coordination, which the cluster does.
const check = require('./check')
const { Job } = require('./lease')
const { Recipe } = require('./recipe')

const timeout = { timeoutMs: check.count }
const ofInstance = { instance: check.text }
const recipe = (client, key, options) =>
  new Recipe(client, { key: check.text('key', key), ...check.options(options, ofInstance) })

const itemOptions = { priority: check.count, delayMs: check.count, dedup: check.text }

function toItem(item) {
  const { data, delayMs, ...more } = check.options(item, { data: check.json, ...itemOptions }, 'items')
  return { data: check.json('data', data), delay_ms: delayMs, ...more }
}

/** Items that are taken by one session at a time, and come back until they are acknowledged. */
class Queue {
  #recipe

  constructor(client, key, options) {
    this.#recipe = recipe(client, key, options)
  }

  async #put(name, item, options, table) {
    const { priority, delayMs, dedup, ...more } = check.options(options, { ...itemOptions, ...table })
    const items = [toItem({ data: item, priority, delayMs, dedup })]
    return this.#recipe.request(name, { items }, more, table)
  }

  /** Puts an item; waits while the queue is full. Returns the item's id. */
  async put(data, options) {
    return (await this.#put('queue.put', data, options, { ...timeout, signal: check.signal })).ids[0]
  }

  /** Puts an item if there is room. Returns its id, or null. */
  async tryPut(data, options) {
    return (await this.#put('queue.try_put', data, options, { signal: check.signal }))?.ids[0] ?? null
  }

  #items(items) {
    if (!Array.isArray(items)) throw check.refuse(TypeError, 'items', 'must be an array')
    return { items: items.map(toItem) }
  }

  /** Puts objects with `data`, and the options of `put`. A long list is put in pieces, which aren't atomic. */
  async putAll(items, options) {
    return this.#recipe.request('queue.put', this.#items(items), options, timeout)
  }

  /** The same if there is room; null otherwise. */
  async tryPutAll(items, options) {
    return this.#recipe.request('queue.try_put', this.#items(items), options)
  }

  async #take(args, options, table) {
    const times = { visibilityMs: check.positive, timeLimitMs: check.positive }
    const jobs = await this.#recipe.takeJobs(args, options, { ...times, ...table })
    return jobs.map((job) => new Job(job))
  }

  /** Waits for an item. */
  async take(options) {
    return (await this.#take({ max: 1 }, options, timeout))[0]
  }

  /** Waits for an item, also during an outage, and runs `body` with it: see `Job.run`. */
  async withJob(options, body) {
    check.callback('body', body)
    const [job] = await this.#take({ max: 1, acrossSessions: true }, options, timeout)
    return job.run(body, { signal: options?.signal })
  }

  /** Calls `body` for each item, for `concurrency` items at a time, until the loop is stopped. */
  async work(body, options) {
    check.callback('body', body)
    const times = { visibilityMs: check.positive, timeLimitMs: check.positive, stopGraceMs: check.count }
    const table = { ...times, concurrency: check.positive }
    await this.#recipe.serve('queue.work', {}, options, table, async ({ service, task }) => {
      await body(new Job(service.job(task)))
    })
  }

  /** Acknowledges any number of jobs with few calls. Returns the ids of those that were lost. */
  async ackAll(jobs, options) {
    return Job.ackAll(jobs, options)
  }

  /** Waits for an item, and takes up to `max` that are there. */
  async takeBatch(max, options) {
    return this.#take({ max: check.positive('max', max) }, options, timeout)
  }

  /** Takes an item if there is one; null otherwise. */
  async tryTake(options) {
    return (await this.#take({ max: 1, try: true }, options))[0] ?? null
  }

  /** Takes up to `max` items that are there. */
  async tryTakeBatch(max, options) {
    return this.#take({ max: check.positive('max', max), try: true }, options)
  }

  async stats(options) {
    return this.#recipe.request('queue.stats', {}, options)
  }

  /** Changes settings of the queue. Returns all of them. */
  async configure(options) {
    const table = { max: check.positive, visibilityMs: check.positive, attempts: check.positive, deadMax: check.count }
    const delays = { retryDelayMs: check.count, retryDelayMaxMs: check.count }
    return this.#recipe.request('queue.configure', {}, options, { ...table, ...delays })
  }

  /** Lists up to `max` ready items in the order in which they would be taken, without taking them. */
  async peek(options) {
    return this.#recipe.request('queue.peek', {}, options, { max: check.positive })
  }

  /** Removes the ready and the delayed items. Returns their number. */
  async purge(options) {
    return this.#recipe.request('queue.purge', {}, options)
  }

  /** Lists the items that failed too often. */
  async deadLetters(options) {
    return this.#recipe.request('queue.dead_letters', {}, options)
  }

  /** Makes a dead letter an item again. */
  async revive(id, options) {
    await this.#recipe.request('queue.revive', { id: check.text('id', id) }, options)
  }

  /** Makes all dead letters items again. Returns their number. */
  async reviveAll(options) {
    return this.#recipe.request('queue.revive_all', {}, options)
  }

  /** Removes a dead letter. */
  async discard(id, options) {
    await this.#recipe.request('queue.discard', { id: check.text('id', id) }, options)
  }

  /** Deletes an empty queue. */
  async delete(options) {
    await this.#recipe.request('queue.delete', {}, options)
  }
}

const toBigInt = (value) => (value === null || value === undefined ? null : BigInt(value))

/** A number of 64 bits. */
class Counter {
  #recipe

  constructor(client, key, options) {
    this.#recipe = recipe(client, key, options)
  }

  /** Adds, if the sum is within the bounds. Returns the sum. */
  async add(delta = 1n, options) {
    const table = { min: check.number64, max: check.number64 }
    return BigInt(await this.#recipe.request('counter.add', { delta: check.number64('delta', delta) }, options, table))
  }

  /** Returns the number, or null if it was never set. */
  async get(options) {
    return toBigInt(await this.#recipe.request('counter.get', {}, options))
  }

  /** Sets the number. Returns the previous one, or null. */
  async set(value, options) {
    return toBigInt(await this.#recipe.request('counter.set', { value: check.number64('value', value) }, options))
  }

  /** Sets the number if it is the expected one; null expects none. */
  async compareAndSet(expected, value, options) {
    const args = {
      expected: expected === null ? null : check.number64('expected', expected),
      value: check.number64('value', value),
    }
    const { swapped, actual } = await this.#recipe.request('counter.compare_and_set', args, options)
    return swapped ? { swapped } : { swapped, actual: toBigInt(actual) }
  }

  async delete(options) {
    await this.#recipe.request('counter.delete', {}, options)
  }
}

/** A JSON value that several sessions share. */
class SharedValue {
  #recipe

  constructor(client, key, options) {
    this.#recipe = recipe(client, key, options)
  }

  /** Returns the value and its version. The value is null if there is none. */
  async get(options) {
    const { value, version } = await this.#recipe.request('value.get', {}, options)
    return { value, version: BigInt(version) }
  }

  /** Sets the value, if its version is the given one; 0 expects none. Returns the new version. */
  async set(value, options) {
    const args = { value: check.json('value', value) }
    return BigInt(await this.#recipe.request('value.set', args, options, { version: check.id }))
  }

  async delete(options) {
    await this.#recipe.request('value.delete', {}, options, { version: check.id })
  }
}

/** A rate limit: a bucket that holds `capacity` tokens and gets `refill` of them every `periodMs`. */
class TokenBucket {
  #recipe

  constructor(client, key, rate) {
    const table = { ...ofInstance, capacity: check.positive, refill: check.positive, periodMs: check.positive }
    const { capacity, refill, ...more } = check.options(rate, table)
    check.positive('capacity', capacity)
    check.positive('refill', refill)
    this.#recipe = new Recipe(client, { key: check.text('key', key), capacity, refill, ...more })
  }

  /** Takes tokens if there are enough. */
  async take(tokens = 1, options) {
    return this.#recipe.request('bucket.take', { tokens: check.positive('tokens', tokens) }, options)
  }
}

/** Ids that are given out once. */
class IdRange {
  #recipe

  constructor(client, key, options) {
    this.#recipe = recipe(client, key, options)
  }

  /** Reserves `count` ids that follow each other. Returns the first. */
  async reserve(count = 1, options) {
    const { first } = await this.#recipe.request('ids.reserve', { count: check.positive('count', count) }, options)
    return first
  }
}

module.exports = { Counter, IdRange, Queue, SharedValue, TokenBucket }
