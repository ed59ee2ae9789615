// `client.recipe()`: an object whose methods are those of a recipe. Absent: their types, which come
// from the recipe's source (`types/typed.d.ts`).
//
// Nothing here knows which methods are queries. So a method is first sent as a call, which keeps the
// order of a session's writes. If the recipe has no such call, it is sent as a query from then on.
const { isUint8Array } = require('node:util').types
const check = require('./check')
const { ownError } = require('./errors')
const { parse, stringify } = require('./json')

const allowed = { signal: check.signal, timeoutMs: check.count, local: check.flag }

/** The names that `await` and `JSON.stringify` look for in any object. */
const RESERVED = new Set(['then', 'toJSON'])

/** Sends a method in the way that it needs. `queries` has the methods that have worked as queries. */
async function send(client, queries, [instance, method, data], { signal, timeoutMs, local }) {
  const id = `${instance}/${method}`
  const call = () => client.call(instance, method, data, { signal, timeoutMs })
  const query = () => client.query(instance, method, data, { signal, local })
  if (local) return query()

  if (queries.has(id)) {
    try {
      return await query()
    } catch (error) {
      // Without a detail, this comes from the cluster: an upgrade has turned it into a call.
      if (error.code !== 'Unsupported' || error.detail) throw error
      queries.delete(id)
    }
  }

  let refusal
  try {
    return await call()
  } catch (error) {
    const hasNoSession = error.code === 'BadArguments' && !client.session
    if (error.code !== 'UnknownMethod' && !hasNoSession) throw error
    refusal = error
  }

  try {
    const reply = await query()
    queries.add(id)
    return reply
  } catch (error) {
    throw error.code === 'Unsupported' && !error.detail ? refusal : error
  }
}

function toValue(data, instance, method) {
  try {
    return parse(data.toString())
  } catch (cause) {
    const detail = `${method} of ${instance} has run, but its reply is not JSON; client.call() returns bytes`
    throw ownError('Unsupported', detail, { cause })
  }
}

function typedRecipe(client, queries, instance) {
  check.text('instance', instance)

  const bind =
    (method) =>
    async (args = {}, options) => {
      const isRaw = isUint8Array(args)
      const request = [instance, method, isRaw ? args : stringify(check.json('args', args))]
      const { data } = await send(client, queries, request, check.options(options, allowed))
      return isRaw ? data : toValue(data, instance, method)
    }

  return new Proxy(Object.create(null), {
    get: (_, name) => (typeof name === 'string' && !RESERVED.has(name) ? bind(name) : undefined),
  })
}

module.exports = { typedRecipe }
