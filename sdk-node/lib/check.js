// Checks of arguments. Wrong types are a TypeError, wrong values a RangeError, before anything is sent. Both have the
// code `BadArguments` like the cluster's own error, and the argument's name in `path`. Absent: rules of the cluster,
// such as what a path may contain; the client checks them.
const os = require('node:os')
const { types } = require('node:util')

function refuse(ErrorClass, name, text) {
  return Object.assign(new ErrorClass(`${name} ${text}`), { code: 'BadArguments', path: name, retry: 'never' })
}

function describe(value) {
  if (value === null || value === undefined) return String(value)
  if (typeof value === 'object') return `an instance of ${value.constructor?.name ?? 'Object'}`
  return `${typeof value} ${typeof value === 'symbol' || typeof value === 'function' ? '' : value}`.trim()
}

function text(name, value) {
  if (typeof value !== 'string') throw refuse(TypeError, name, `must be a string, not ${describe(value)}`)
  if (!value.isWellFormed()) throw refuse(RangeError, name, 'has half a surrogate pair, which is not Unicode text')
  return value
}

/** The path of a file or folder. A leading `~` is the home folder, as in a shell. */
function file(name, value) {
  return text(name, value).replace(/^~(?=\/|$)/, () => os.homedir())
}

function texts(name, value) {
  if (!Array.isArray(value)) throw refuse(TypeError, name, `must be an array of strings, not ${describe(value)}`)
  return value.map((item) => text(name, item))
}

function flag(name, value) {
  if (typeof value !== 'boolean') throw refuse(TypeError, name, `must be true or false, not ${describe(value)}`)
  return value
}

/** Returns a check for whole numbers in a range. */
function integer(min, max) {
  return (name, value) => {
    if (typeof value !== 'number') throw refuse(TypeError, name, `must be a number, not ${describe(value)}`)
    if (!Number.isInteger(value) || value < min || value > max) {
      throw refuse(RangeError, name, `must be a whole number from ${min} to ${max}, not ${value}`)
    }
    return value
  }
}

/** Returns a check for integers of 64 bits: bigint, or numbers that are exact. The result is a bigint. */
function wide(min, max) {
  return (name, value) => {
    if (typeof value !== 'bigint' && typeof value !== 'number') {
      throw refuse(TypeError, name, `must be a bigint or a number, not ${describe(value)}`)
    }
    if (typeof value === 'number' && !Number.isSafeInteger(value)) {
      throw refuse(RangeError, name, `must be a whole number; beyond 2^53 it must be a bigint, not ${value}`)
    }
    const number = BigInt(value)
    if (number < min || number > max) throw refuse(RangeError, name, `must be from ${min} to ${max}, not ${value}`)
    return number
  }
}

/** Text or bytes. The result is bytes. */
function data(name, value) {
  if (typeof value === 'string') return Buffer.from(text(name, value))
  // `instanceof` would refuse the bytes of another realm, such as that of a test under jest.
  if (types.isUint8Array(value)) return value
  throw refuse(TypeError, name, `must be a string or a Uint8Array, not ${describe(value)}`)
}

/** Any value that JSON can express. */
function json(name, value) {
  if (value === undefined || typeof value === 'function' || typeof value === 'symbol') {
    throw refuse(TypeError, name, `must be a JSON value, not ${describe(value)}`)
  }
  return value
}

function callback(name, value) {
  if (typeof value !== 'function') throw refuse(TypeError, name, `must be a function, not ${describe(value)}`)
  return value
}

/** An AbortSignal. If it is aborted already, its reason is thrown, so that nothing is sent. */
function signal(name, value) {
  if (typeof value?.aborted !== 'boolean' || typeof value.addEventListener !== 'function') {
    throw refuse(TypeError, name, `must be an AbortSignal, not ${describe(value)}`)
  }
  value.throwIfAborted()
  return value
}

/** Returns a check for one of several texts. */
function oneOf(...known) {
  return (name, value) => {
    if (known.includes(text(name, value))) return value
    throw refuse(RangeError, name, `must be one of ${known.join(', ')}, not ${value}`)
  }
}

/**
 * Reads options by a table of names and checks. A name that isn't in the table is refused, because it is a typing
 * error.
 */
function options(given, table, name = 'options') {
  if (given === undefined) return {}
  if (given === null || typeof given !== 'object' || Array.isArray(given)) {
    throw refuse(TypeError, name, `must be an object, not ${describe(given)}`)
  }
  const read = {}
  for (const key of Object.keys(given)) {
    if (!Object.hasOwn(table, key)) {
      throw refuse(TypeError, key, `is not an option here; there are ${Object.keys(table).join(', ')}`)
    }
    if (given[key] !== undefined) read[key] = table[key](key, given[key])
  }
  return read
}

const count = integer(0, Number.MAX_SAFE_INTEGER)
const positive = integer(1, Number.MAX_SAFE_INTEGER)

module.exports = {
  callback,
  count,
  data,
  file,
  flag,
  id: wide(0n, 2n ** 64n - 1n),
  integer,
  json,
  number64: wide(-(2n ** 63n), 2n ** 63n - 1n),
  oneOf,
  options,
  positive,
  refuse,
  signal,
  text,
  texts,
  version: integer(0, 2 ** 31 - 1),
}
