// Converts the context of flags to JSON, whatever its attributes are: reading a flag must not fail
// because of one. Absent: data for other clients (`json.js`).
const { types } = require('node:util')
const { stringify } = require('./json')

/** How deep the arrays and objects of an attribute may be nested: what the native part reads. */
const depthMax = 126

/** How many attributes get a warning. They are remembered, so that each gets only one. */
const warningsMax = 256
const warned = new Set()

/** Returns the context as JSON. What can't be converted is left out, with a warning. */
function contextJson(context) {
  const whole = typeof context.toJSON === 'function' ? context.toJSON() : context
  const source = types.isMap(whole) ? Object.fromEntries(whole) : whole

  const attributes = []
  for (const name of Object.keys(source)) {
    try {
      attributes.push([name.toWellFormed(), convert(source[name], 0)])
    } catch (error) {
      // Converting also runs the app's own code: getters and `toJSON`.
      warn(name, error?.message)
    }
  }
  return stringify(Object.fromEntries(attributes))
}

function warn(name, reason) {
  if (warned.has(name) || warned.size >= warningsMax) return
  warned.add(name)
  process.emitWarning(`flags ignore the attribute ${JSON.stringify(name)}: ${reason}`, 'QuorateWarning')
}

/** Returns a value that `stringify` writes and the native part reads. */
function convert(given, depth) {
  if (types.isUint8Array(given)) return Buffer.from(given).toString()

  // A date becomes RFC 3339 in UTC here.
  const value = typeof given?.toJSON === 'function' ? given.toJSON() : given
  if (typeof value === 'string') return value.toWellFormed()
  if (typeof value === 'bigint') return Number.isFinite(Number(value)) ? value : null
  if (typeof value !== 'object' || value === null) return value
  if (types.isBoxedPrimitive(value)) return convert(value.valueOf(), depth)

  if (depth >= depthMax) throw new Error(`it contains itself, or is nested deeper than ${depthMax} levels`)
  const inner = (item) => convert(item, depth + 1)
  if (Array.isArray(value) || types.isSet(value)) return Array.from(value, inner)

  const members = types.isMap(value) ? [...value] : Object.entries(value)
  return Object.fromEntries(members.map(([name, item]) => [String(name).toWellFormed(), inner(item)]))
}

module.exports = { contextJson }
