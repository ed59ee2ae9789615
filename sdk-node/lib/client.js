// The client: operations on znodes, watches, locks, and handles to the other recipes. Absent: connecting
// (`connect.js`).
const { Admin } = require('./admin')
const { Assignment } = require('./assignment')
const { Bodies, leaseName } = require('./bodies')
const { finish, queue, unwrap } = require('./calls')
const check = require('./check')
const { Flags } = require('./flags')
const { Settings } = require('./settings')
const { toResult } = require('./json')
const { asyncDispose } = require('./lease')
const { LockLease } = require('./leases')
const { acquire, holderDefaults, observe, Recipe, request, waiting } = require('./recipe')
const { Barrier, Election, Group, Semaphore } = require('./recipes')
const { createOptions, list } = require('./steps')
const { Stream } = require('./stream')
const { typedRecipe } = require('./typed')
const { Counter, IdRange, Queue, SharedValue, TokenBucket } = require('./values')

const reading = { ...waiting, local: check.flag }
const versioned = { ...waiting, version: check.version }
const listing = { ...reading, prefix: check.text, after: check.text, pageSize: check.integer(1, 2 ** 32 - 1) }
const locking = { ...waiting, instance: check.text, shared: check.flag, meta: check.json }
const noData = Buffer.alloc(0)

const toHolder = ({ permits, ...holder }) => holder

/** Reads the position after which a watch reports changes: a zxid, or a change that another watch has reported. */
function position(name, value) {
  if (typeof value?.zxid !== 'bigint') return { zxid: check.id(name, value) }
  return { zxid: value.zxid, index: value.index }
}

const watching = {
  ...waiting,
  recursive: check.flag,
  oneShot: check.oneOf('data', 'children'),
  since: position,
  withValues: check.flag,
  aclChanges: check.flag,
}

/** A connection to a cluster, with its session. */
class Client {
  #native
  #bodies
  #knownQueries = new Set()

  constructor(native, bodies = new Bodies()) {
    this.#native = native
    this.#bodies = bodies
    /** Administration of the cluster. */
    this.admin = new Admin(native)
  }

  /** `Connecting`, `Connected`, `Suspended`, `Lost` or `Closed`. */
  get state() {
    return this.#native.state
  }

  /** The session's id; 0 without a session. */
  get session() {
    return this.#native.session
  }

  /** The session timeout as the cluster has granted it. */
  get sessionTimeoutMs() {
    return this.#native.sessionTimeoutMs
  }

  /** The newest zxid that this client has seen. */
  get lastZxid() {
    return this.#native.lastZxid
  }

  /** Closes the connection until `resume()`, for an app in the background. */
  pause() {
    this.#native.pause()
  }

  /** Connects again after `pause()`. */
  resume() {
    this.#native.resume()
  }

  /** Returns the same client, whose requests belong to a distributed trace: W3C's header `traceparent` of the calling span. */
  traced(traceparent) {
    return new Client(unwrap(this.#native.traced(check.text('traceparent', traceparent))), this.#bodies)
  }

  /** Opens the feature flags and settings in `/flags/<name>`. Returns at once, also without a network. */
  async flags(name, options) {
    return Flags.open(this.#native, name, options)
  }

  /** Opens the settings of this app's user. Doesn't wait for the cluster. */
  async settings(app, options) {
    return Settings.open(this.#native, app, options)
  }

  /** Reads a znode's data and stat. */
  async get(path, options) {
    const { local = false, signal } = check.options(options, reading)
    const node = await finish(this.#native.get(queue, check.text('path', path), local), signal)
    node.data ??= noData
    return node
  }

  /** Returns the stat, or null if there is no such znode. */
  async exists(path, options) {
    const { local = false, signal } = check.options(options, reading)
    return finish(this.#native.exists(queue, check.text('path', path), local), signal)
  }

  /** Creates a znode; returns its path and stat. */
  async create(path, data = '', options) {
    const { create, signal } = createOptions(options, waiting)
    return finish(this.#native.create(queue, check.text('path', path), check.data('data', data), create), signal)
  }

  /** Replaces a znode's data; returns its stat. */
  async set(path, data, options) {
    const { version, signal } = check.options(options, versioned)
    return finish(this.#native.set(queue, check.text('path', path), check.data('data', data), version), signal)
  }

  /** Deletes a znode without children. */
  async delete(path, options) {
    const { version, signal } = check.options(options, versioned)
    await finish(this.#native.delete(queue, check.text('path', path), version), signal)
  }

  /** Returns the names of all children, sorted. */
  async children(path, options) {
    const names = []
    for await (const { name } of this.childNodes(path, options)) names.push(name)
    return names
  }

  /** Lists the children page by page, on demand with their data and stat. */
  async *childNodes(path, options) {
    const table = { ...listing, withData: check.flag, withStat: check.flag }
    const { signal, ...request } = check.options(options, table)
    check.text('path', path)
    for (let more = true; more; ) {
      const page = await finish(this.#native.children(queue, path, request), signal)
      for (const { path: name, data, stat } of page.children) {
        yield { name, ...(request.withData && { data: data ?? noData }), ...(request.withStat && { stat }) }
      }
      more = page.more
      request.after = page.children.at(-1)?.path
    }
  }

  /** Returns the ACL, with entries in the form `scheme:id:cdrwa`, and the stat. */
  async getAcl(path, options) {
    const { signal } = check.options(options, waiting)
    const { entries: acl, stat } = await finish(this.#native.getAcl(queue, check.text('path', path)), signal)
    return { acl, stat }
  }

  /** Replaces the ACL. `version` is the `aversion` of the stat. */
  async setAcl(path, acl, options) {
    const { version, signal } = check.options(options, versioned)
    return finish(this.#native.setAcl(queue, check.text('path', path), check.texts('acl', acl), version), signal)
  }

  /** Runs `steps` if all comparisons of `when` hold, otherwise the steps of `orElse`. All are applied, or none. */
  async txn(transaction, options) {
    const lists = check.options(transaction, { when: list, steps: list, orElse: list }, 'transaction')
    const { signal } = check.options(options, waiting)
    const { when = [], steps = [], orElse = [] } = lists
    return finish(this.#native.txn(queue, when, steps, orElse), signal)
  }

  /** Follows the changes of a znode or a subtree, also when the client reconnects. */
  watch(path, options) {
    const { signal, since, ...more } = check.options(options, watching)
    const all = { ...more, since: since?.zxid, sinceIndex: since?.index }
    return new Stream(
      finish(this.#native.watch(queue, check.text('path', path), all), signal),
      (change) => change,
      signal,
    )
  }

  /** Follows the states of the session. The first item is the current state. */
  states(options) {
    return observe(this.#native, 'states', {}, options)
  }

  /** Follows what recipes send to this session, such as the reason of a loss. */
  notices(options) {
    return observe(this.#native, 'notices', {}, options)
  }

  async #request(name, args, options, table) {
    const { signal, ...more } = check.options(options, { ...waiting, ...table })
    return toResult(await request(this.#native, name, { ...args, ...more }, signal))
  }

  #requestFor(path, name, options, table) {
    return this.#request(name, { path: check.text('path', path) }, options, table)
  }

  /** Creates a znode and its missing parents. */
  async ensurePath(path, options) {
    await this.#requestFor(path, 'ensure_path', options)
  }

  /** Deletes a znode with everything below it. Returns the number of deleted znodes. */
  async deleteTree(path, options) {
    return this.#requestFor(path, 'delete_tree', options)
  }

  /** Counts the znodes below a path. */
  async count(path, options) {
    return this.#requestFor(path, 'count', options)
  }

  /** Lists the ephemeral znodes of this session below a path. */
  async ephemerals(path = '/', options) {
    return this.#requestFor(path, 'ephemerals', options)
  }

  /** Returns the identities of this client, as ACLs see them. */
  async identities(options) {
    return this.#request('identities', {}, options)
  }

  /** Waits until the connected node has caught up with the leader, for local reads after it. Returns the zxid. */
  async sync(options) {
    return BigInt(await this.#request('sync', {}, options))
  }

  /** Opens a new session after the old one was lost. */
  async reopen(options) {
    await this.#request('reopen', {}, options)
  }

  async quota(path, options) {
    return this.#requestFor(path, 'quota', options)
  }

  /** Limits the znodes and bytes below a path. Exceeding a soft limit is logged; a hard limit refuses the write. */
  async setQuota(path, limits, options) {
    const { signal } = check.options(options, waiting)
    const table = { count: check.count, bytes: check.count, countHard: check.count, bytesHard: check.count }
    await this.#requestFor(path, 'set_quota', { ...check.options(limits, table, 'limits'), signal }, table)
  }

  /** Calls a method of any recipe. Returns its answer and the zxid. */
  async call(instance, method, args = '', options) {
    const { timeoutMs, signal } = check.options(options, { ...waiting, timeoutMs: check.count })
    const [on, name, data] = [check.text('instance', instance), check.text('method', method), check.data('args', args)]
    return finish(this.#native.call(queue, on, name, data, timeoutMs), signal)
  }

  /** Runs a read-only method of any recipe. Returns its answer and the zxid of the state that it has read. */
  async query(instance, method, args = '', options) {
    const { local = false, signal } = check.options(options, reading)
    const [on, name, data] = [check.text('instance', instance), check.text('method', method), check.data('args', args)]
    return finish(this.#native.query(queue, on, name, data, local), signal)
  }

  /** Returns an object whose methods are those of a recipe's instance. */
  recipe(instance) {
    return typedRecipe(this, this.#knownQueries, instance)
  }

  /** Acquires the lock of a key, or of several keys together. */
  async lock(keys, options) {
    const { signal, ...more } = check.options(options, { ...locking, timeoutMs: check.count })
    return acquire(this.#native, 'lock', lockArguments(keys, more), signal, LockLease)
  }

  /** Acquires a lock if it is free; returns null otherwise. */
  async tryLock(keys, options) {
    const { signal, ...more } = check.options(options, locking)
    return acquire(this.#native, 'lock', { ...lockArguments(keys, more), try: true }, signal, LockLease)
  }

  /** Runs `body` while a lock is held. If the lock is lost, this rejects with LeaseLostError. */
  async withLock(keys, options, body) {
    check.callback('body', body)
    const names = [keys].flat().map((key) => leaseName('lock', key, options))
    return this.#bodies.run(names, options, (rest) => this.lock(keys, rest), body)
  }

  #lockRequest(key, name, options, table) {
    return this.#request(name, { key: check.text('key', key) }, options, { instance: check.text, ...table })
  }

  async lockHolders(key, options) {
    return (await this.#lockRequest(key, 'lock.holders', options)).map(toHolder)
  }

  /** Lists the waiting clients in the order of their turns. */
  async lockWaiters(key, options) {
    return (await this.#lockRequest(key, 'lock.waiters', options)).map(toHolder)
  }

  /** Takes a lock away from its holders, or only from the one with this token. Returns them. */
  async breakLock(key, options) {
    return (await this.#lockRequest(key, 'lock.break', options, { reason: check.json, token: check.id })).map(toHolder)
  }

  /** Follows the list of holders. */
  observeLock(key, options) {
    const { instance, signal } = check.options(options, { ...waiting, instance: check.text })
    const recipe = new Recipe(this.#native, { key: check.text('key', key), instance })
    return recipe.observe('lock', { signal }, (holders) => toResult(holders).map(toHolder))
  }

  semaphore(key, options) {
    return new Semaphore(this.#native, this.#bodies, key, options)
  }

  election(key, options) {
    return new Election(this.#native, this.#bodies, key, options)
  }

  barrier(key, options) {
    return new Barrier(this.#native, key, options)
  }

  group(name, options) {
    return new Group(this.#native, name, options)
  }

  /** A group whose members share partitions. */
  assignment(group, options) {
    return new Assignment(this.#native, group, options)
  }

  queue(key, options) {
    return new Queue(this.#native, key, options)
  }

  counter(key, options) {
    return new Counter(this.#native, key, options)
  }

  sharedValue(key, options) {
    return new SharedValue(this.#native, key, options)
  }

  /** A rate limit that all clients with this key share. */
  tokenBucket(key, rate) {
    return new TokenBucket(this.#native, key, rate)
  }

  idRange(key, options) {
    return new IdRange(this.#native, key, options)
  }

  /** Makes any request by its name, with JSON text as arguments and result. The methods above are easier to use. */
  async requestJson(name, args = '{}', options) {
    const { signal } = check.options(options, waiting)
    return finish(this.#native.request(queue, check.text('name', name), check.text('args', args)), signal)
  }

  /** Closes the session: its ephemeral znodes and leases go at once. */
  async close(options) {
    const { signal } = check.options(options, waiting)
    await finish(this.#native.close(queue), signal)
  }

  async [asyncDispose]() {
    await this.close()
  }
}

function lockKeys(keys) {
  return Array.isArray(keys) ? { keys: check.texts('keys', keys) } : { key: check.text('key', keys) }
}

/** A shared lock has no default metadata: the recipe of 0.1.0 runs out of fuel when it serves 40 such waiters. */
function lockArguments(keys, options) {
  return { ...lockKeys(keys), ...(options.shared ? {} : holderDefaults), ...options }
}

module.exports = { Client }
