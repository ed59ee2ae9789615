// Loads the files of a recipe at build time, and passes each run to its method or hook.
//
// This is the body of a function. `entry` is the name of the main file, and `imports` says as JSON
// which file each import means. It returns the manifest. Not here: what authors call
// (sdk-node/lib/authoring.js).
'use strict'
const host = globalThis.__quorate

const LIBRARY = 'quorate/recipe'
const CLOSE_REASONS = ['expired', 'closed', 'moved']
const LOST_REASONS = ['session-closed', 'deadline', 'cancelled']
const INTERNAL = 9

// A failure has 1 KiB. These limits leave space for both the message and the places.
const MESSAGE_MAX_LENGTH = 300
const FRAMES_MAX = 6

// QuickJS's own generator would be part of the snapshot, and repeat its numbers in every call.
Math.random = host.random

function logger(level) {
  const show = (part) => {
    const isData = typeof part === 'object' && !(part instanceof Error)
    try {
      return isData ? JSON.stringify(part) : String(part)
    } catch {
      // A line for the log must not fail the call.
      return '[not JSON]'
    }
  }
  return (...parts) => host.log(level, parts.map(show).join(' '))
}
globalThis.console = {
  error: logger(0),
  warn: logger(1),
  info: logger(2),
  log: logger(2),
  debug: logger(3),
}

/** Returns an exception with its places in the author's files, the innermost one first. */
function describe(error, fallbackPlace) {
  let text = error instanceof Failure ? `${error.code}: ${error.detail}` : String(error)
  text = text.slice(0, MESSAGE_MAX_LENGTH)

  let shown = 0
  for (const frame of error instanceof Error ? String(error.stack).split('\n') : []) {
    const column = frame.lastIndexOf(':')
    if (column < 0 || frame.includes('(quorate/') || shown === FRAMES_MAX) continue

    // Columns have changed when the types were removed.
    text += `\n${frame.slice(0, column)}${frame.endsWith(')') ? ')' : ''}`
    shown++
  }
  return shown > 0 ? text : `${text}\n    in ${fallbackPlace}`
}

// ---- modules

const found = JSON.parse(imports)
const modules = new Map()

function load(name) {
  if (modules.has(name)) return modules.get(name).exports

  const module = { exports: {} }
  modules.set(name, module)
  const require = (specifier) => {
    const file = specifier === LIBRARY ? LIBRARY : found[name]?.[specifier]
    if (typeof file === 'string') return load(file)
    throw new Error(
      `cannot import '${specifier}': a recipe can import its own files, '${LIBRARY}', and ` +
        "installed npm packages that don't need Node's modules",
    )
  }

  // The top-level code of a file isn't needed again.
  const body = host.files[name]
  host.files[name] = undefined
  body.call(module.exports, module.exports, require, module)
  return module.exports
}

const { Failure, internals } = load(LIBRARY)
const { Data, Wait, toZnode } = internals

let definition
try {
  const exported = load(entry)
  definition = exported.default ?? exported
} catch (error) {
  throw describe(error, entry)
}
if (host.has_jobs()) {
  const problem = "top-level code waits for a promise, but a recipe can't be async"
  throw `${problem}\n    in ${entry} or its imports`
}
if (!definition.methods) {
  throw `${entry} needs \`export default recipe({ name, version, methods })\``
}
const methods = Object.assign(Object.create(null), definition.methods)

// ---- runs

function badArguments(detail) {
  return new Failure('bad-arguments', detail)
}

/** Returns the checked arguments of a call, with their defaults. */
function readArguments(fields, handle) {
  let given
  try {
    given = host.json(handle)
  } catch (error) {
    throw badArguments(`the arguments: ${error.message}`)
  }
  if (given === undefined) given = {}
  if (typeof given !== 'object' || given === null || Array.isArray(given)) {
    throw badArguments('arguments are a JSON object, such as {"key":"a"}')
  }

  const names = Object.keys(given)
  let known = 0
  for (let index = 0; index < fields.length; index++) {
    const field = fields[index]
    const isGiven = names.includes(field.name)
    const value = isGiven ? given[field.name] : null
    if (isGiven) known++

    if (value !== null) {
      if (!field.accepts(value)) throw badArguments(`\`${field.name}\` is ${field.expected}`)
    } else if (field.required) {
      throw badArguments(`\`${field.name}\` is missing`)
    } else {
      given[field.name] = field.fallback
    }
  }

  if (known < names.length) refuseUnknown(names, fields, given)
  return given
}

/** As in Rust, every method accepts `v: 1`, the version of its arguments. */
function refuseUnknown(names, fields, given) {
  for (const name of names) {
    if (fields.some((field) => field.name === name)) continue
    if (name !== 'v' || given.v !== 1) throw badArguments(`unknown argument \`${name}\``)
  }
}

/** Refuses promises. The code after an `await` would never run, and the rest would be committed. */
function settled(result) {
  if (result instanceof Promise) {
    throw new TypeError("a promise was returned, but a recipe can't be async; use wait(tag)")
  }
  if (host.has_jobs()) {
    throw new TypeError("some code waits for a promise, but a recipe can't be async")
  }
  return result
}

function runMethod(method, name, handle) {
  if (!method) throw new Failure('unknown-method', `no method \`${name}\` of this kind`)

  const { run, fields } = method
  const reply = settled(run(fields ? readArguments(fields, handle) : host.bytes(handle)))
  if (!(reply instanceof Wait)) return host.reply(reply === undefined ? {} : reply)

  if (method.kind !== 'waits') throw new TypeError('only a method declared with waits() can wait')
  host.park(reply.tag, reply.deadlineMs, reply.note)
}

function toLost(row) {
  const reason = LOST_REASONS[row[4]]
  return { id: row[0], session: row[1], tag: row[2], note: new Data(row[3]), reason }
}

const runs = {
  call(name, handle) {
    const method = methods[name]
    runMethod(method?.kind !== 'query' && method, name, handle)
  },
  query(name, handle) {
    const method = methods[name]
    runMethod(method?.kind === 'query' && method, name, handle)
  },
  init: () => settled(definition.init?.()),
  closed(session, reason, znodes, calls) {
    const removed = znodes.map(toZnode)
    const lost = calls.map(toLost)
    settled(definition.onSessionClosed({ session, reason: CLOSE_REASONS[reason], removed, lost }))
  },
  lost: (row) => settled(definition.onCallLost?.(toLost(row))),
  timer: (name, handle) => settled(definition.onTimer?.(name, new Data(handle))),
  migrate(from, handle) {
    if (!definition.migrate) {
      throw new Failure('unsupported', `this recipe cannot take over state of layout ${from}`)
    }
    const cursor = settled(definition.migrate(from, handle && new Data(handle)))
    if (cursor !== undefined) host.more(cursor)
  },
}

host.dispatch = (kind, first, second, third, fourth) => {
  try {
    runs[kind](first, second, third, fourth)
  } catch (error) {
    if (error instanceof Failure) return host.fail(error.number, error.detail)

    const isMethod = kind === 'call' || kind === 'query'
    host.fail(INTERNAL, describe(error, isMethod ? `the method ${first}` : `the hook \`${kind}\``))
  }
}

// ---- the manifest

const stateVersion = definition.stateVersion ?? 1
return JSON.stringify({
  name: definition.name,
  version: definition.version,
  state_version: stateVersion,
  min_state_version: definition.minStateVersion ?? (definition.migrate ? 1 : stateVersion),
  methods: Object.entries(methods).map(([name, { kind, doc, fields }]) => ({
    name,
    kind,
    doc,
    fields: fields?.map((field) => ({ ...field, default: field.fallback })),
  })),
  wants: Object.entries(definition.wants ?? {}).map(([name, want]) => ({ name, ...want })),
  sessions: definition.onSessionClosed && (definition.sessions ?? 'touched'),
})
