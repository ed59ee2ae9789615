// `quorate/recipe`: the library with which a recipe is written in TypeScript or JavaScript.
//
// `quorate recipe build` puts this file into the component. In Node it only declares, so a program
// can import a recipe for its types. Every step costs fuel, so data are decoded only when they are
// used. `types/authoring.d.ts` describes the functions. Absent: calling methods (the runtime does).
const host =
  globalThis.__quorate ??
  new Proxy(Object.create(null), {
    get: () => () => {
      throw new Error('this function works only inside a component; test the recipe with its Bench')
    },
  })

// These lists have the order of the contract.
const CODES = [
  'unknown-method',
  'bad-arguments',
  'not-found',
  'not-owner',
  'stale-fence',
  'conflict',
  'would-block',
  'limit',
  'unsupported',
  'internal',
]
const TREE_ERRORS = [
  'no-node',
  'node-exists',
  'bad-version',
  'not-empty',
  'no-children-for-ephemerals',
  'no-session',
  'bad-path',
  'out-of-scope',
  'read-only',
  'too-large',
  'quota',
]
const TIMER_ERRORS = ['too-many', 'too-soon', 'too-large']

const NO_NODE = -1
const LIST_MAX = 1000
const WAIT_MAX_MS = 30 * 24 * 3600 * 1000

/** Not an `Error`, because recording a stack costs fuel. */
class Failure {
  constructor(code, detail) {
    this.number = CODES.indexOf(code)
    if (this.number < 0) throw new RangeError(`no failure \`${code}\`: ${CODES.join(', ')}`)
    this.code = code
    this.detail = String(detail)
  }
}

class TreeError extends Error {
  constructor(number, path) {
    super(`${TREE_ERRORS[-1 - number]}: ${path}`)
    this.name = 'TreeError'
    this.code = TREE_ERRORS[-1 - number]
  }
}

class Wait {
  constructor(tag, deadlineMs, note) {
    this.tag = tag
    this.deadlineMs = deadlineMs
    this.note = note
  }
}

function wait(tag, { ms, note } = {}) {
  if (ms === 0) throw new Failure('would-block', `the call would have to wait for ${tag}`)
  return new Wait(tag, ms === undefined ? undefined : host.now() + ms, note)
}

// ---- data from the host

class Data {
  constructor(handle) {
    this.handle = handle
  }

  get value() {
    return host.json(this.handle)
  }

  get bytes() {
    return host.bytes(this.handle)
  }
}

function toStat(handle) {
  const [czxid, mzxid, pzxid, version, cversion, children, length, session] = host.stat(handle)
  return { czxid, mzxid, pzxid, version, cversion, children, length, session }
}

class Znode extends Data {
  constructor(name, handle) {
    super(handle)
    this.name = name
  }

  get stat() {
    return toStat(this.handle)
  }
}

const toZnode = (row) => new Znode(row[0], row[1])

function toWaiting(row) {
  return { id: row[0], session: row[1], tag: row[2], note: new Data(row[3]), deadlineMs: row[4] }
}

// ---- the host

/** Returns the result of an operation on a path, or throws its error. */
function checked(result, path) {
  if (typeof result === 'number' && result < 0) throw new TreeError(result, path)
  return result
}

/** Returns the names or rows of a list. A parent that doesn't exist has no children. */
function page(list, path, options) {
  const result = list(path, options?.after, options?.limit ?? LIST_MAX)
  return result === NO_NODE ? [] : checked(result, path)
}

const tree = {
  get(path) {
    const handle = host.get(path)
    return handle === NO_NODE ? undefined : host.json(checked(handle, path))
  },
  node(path) {
    const handle = host.get(path)
    return handle === NO_NODE ? undefined : new Znode(path, checked(handle, path))
  },
  stat(path) {
    const handle = host.exists(path)
    return handle === NO_NODE ? undefined : toStat(checked(handle, path))
  },
  exists(path) {
    const handle = host.exists(path)
    return handle !== NO_NODE && checked(handle, path) > 0
  },
  create(path, value, life) {
    checked(host.create(path, value, life?.session, life?.ttlMs), path)
  },
  createSequential(prefix, value, life) {
    return checked(host.append(prefix, value, life?.session, life?.ttlMs), prefix)
  },
  set(path, value, options) {
    checked(host.set(path, value, options?.version), path)
  },
  put(path, value) {
    const result = host.set(path, value)
    checked(result === NO_NODE ? host.create(path, value) : result, path)
  },
  delete(path, options) {
    const result = host.delete(path, options?.version)
    return result !== NO_NODE && checked(result, path) === 0
  },
  deleteTree(path) {
    const count = host.delete_tree(path)
    return count === NO_NODE ? 0 : checked(count, path)
  },
  children: (path, options) => page(host.children, path, options),
  scan: (path, options) => page(host.scan, path, options).map(toZnode),
}

const context = {
  now: host.now,
  zxid: host.zxid,
  instance: host.instance,
  isAlive: host.is_alive,
  config: () => new Data(host.config()),
  caller() {
    const row = host.caller()
    return row && { session: row[0], principal: row[1], cxid: row[2] }
  },
  session() {
    const row = host.caller()
    if (!row) throw new Failure('unsupported', 'this needs a caller with a session')
    return row[0]
  },
  budget() {
    const row = host.budget()
    return { fuel: row[0], writes: row[1], events: row[2], completions: row[3] }
  },
}

const calls = {
  complete: (id, reply = {}) => host.complete(id, reply),
  fail: (id, failure) => host.refuse(id, failure.number, failure.detail),
  waiting(tag, options) {
    return host.waiting(tag, options?.after, options?.limit ?? LIST_MAX).map(toWaiting)
  },
}

const timers = {
  set(name, atMs, payload) {
    const result = host.set_timer(name, atMs, payload)
    if (result < 0) throw new RangeError(`${TIMER_ERRORS[-1 - result]}: the timer ${name}`)
  },
  cancel: host.cancel_timer,
}

const events = { emit: host.emit, notify: host.notify }

function proposals(values) {
  const pieces = values.map((value) => host.encode(value))
  const plan = new Uint8Array(pieces.reduce((sum, piece) => sum + 4 + piece.length, 0))
  const view = new DataView(plan.buffer)

  let at = 0
  for (const piece of pieces) {
    view.setUint32(at, piece.length, true)
    plan.set(piece, at + 4)
    at += 4 + piece.length
  }
  return plan
}

// ---- arguments

/** `accepts` checks a value that is present. `expected` completes the sentence "`name` is ...". */
function field(type, expected, accepts, fallback) {
  const required = { type, expected, accepts, required: true, fallback: undefined }
  return fallback === undefined ? required : optional(required, fallback)
}

function optional(inner, fallback) {
  if (fallback !== undefined && !inner.accepts(fallback)) {
    throw new RangeError(`the default ${JSON.stringify(fallback)} is not ${inner.expected}`)
  }
  return { ...inner, required: false, fallback }
}

function int(min, max, fallback) {
  if (!Number.isSafeInteger(min) || !Number.isSafeInteger(max) || min > max) {
    throw new RangeError(`int(${min}, ${max}) needs two integers in order, within 2^53 - 1`)
  }
  const accepts = (value) => typeof value === 'number' && value >= min && value <= max && !(value % 1)
  return field('integer', `an integer from ${min} to ${max}`, accepts, fallback)
}

function number(min, max, fallback) {
  const accepts = (value) => typeof value === 'number' && value >= min && value <= max
  return field('number', `a number from ${min} to ${max}`, accepts, fallback)
}

function text(maxLength, fallback) {
  // Characters are counted as in Python, and only if there may be too many.
  const fits = (value) => value.length <= maxLength || [...value].length <= maxLength
  const accepts = (value) => typeof value === 'string' && fits(value)
  return field('text', `text of at most ${maxLength} characters`, accepts, fallback)
}

function oneOf(...choices) {
  return field('text', `one of ${choices.join(', ')}`, (value) => choices.includes(value))
}

function list(item, maxLength) {
  const accepts = (value) =>
    Array.isArray(value) && value.length <= maxLength && value.every((one) => item.accepts(one))
  const expected = `a list of at most ${maxLength} items, each ${item.expected}`
  return field({ list: item.type }, expected, accepts)
}

const isKey = (value) => typeof value === 'string' && host.is_key(value)
const key = field('text', 'a name of 1 to 200 bytes without `/`', isKey)
const flag = field('boolean', 'true or false', (value) => typeof value === 'boolean', false)
const json = () => field('json', 'any JSON', () => true)
const waitMs = optional(int(0, WAIT_MAX_MS))
const raw = Symbol('raw')

// ---- declarations

function checkFunction(run, what) {
  if (typeof run !== 'function') throw new TypeError(`${what} needs a function`)
  if (run[Symbol.toStringTag]) {
    throw new TypeError(`${what} can't be async or a generator; to answer later, return wait(tag)`)
  }
}

function method(kind) {
  return (fields, run, doc = '') => {
    checkFunction(run, 'a method')
    if (fields === raw) return { kind, run, doc, fields: undefined }

    const named = Object.entries(fields).map(([name, declared]) => {
      if (!declared?.accepts) throw new TypeError(`\`${name}\` needs a type, such as int(1, 10)`)
      return { name, ...declared }
    })
    return { kind, run, doc, fields: named }
  }
}

const call = method('call')
const waits = method('waits')
const query = method('query')

const HOOKS = ['init', 'onSessionClosed', 'onCallLost', 'onTimer', 'migrate']
const SETTINGS = 'name version stateVersion minStateVersion methods wants sessions'.split(' ')

function recipe(definition) {
  for (const [name, value] of Object.entries(definition)) {
    if (HOOKS.includes(name)) checkFunction(value, name)
    else if (!SETTINGS.includes(name)) {
      throw new TypeError(`a recipe has no \`${name}\`: ${[...SETTINGS, ...HOOKS].join(', ')}`)
    }
  }
  for (const [name, declared] of Object.entries(definition.methods ?? {})) {
    if (!declared?.kind) throw new TypeError(`declare \`${name}\` with call(), waits() or query()`)
  }
  return definition
}

const internals = { Data, Wait, toZnode }
const { encode, decode } = host

module.exports = {
  call,
  calls,
  context,
  decode,
  encode,
  events,
  Failure,
  flag,
  int,
  internals,
  json,
  key,
  list,
  number,
  oneOf,
  optional,
  proposals,
  query,
  raw,
  recipe,
  text,
  timers,
  tree,
  TreeError,
  wait,
  waitMs,
  waits,
}
