// Changes of flags. Each one makes a new document, which the node checks; the user sees the difference, and publishes it
// with a message.
import { namespace, route } from './address.js'
import { change, read } from './api.js'
import { ask, attempt, confirmChange } from './dialogs.js'
import { el } from './dom.js'
import { textAt, withValue } from './json-text.js'
import { facts, name, rest } from './parts.js'
import { fixedVariant, rollout, words } from './rules.js'
import { clientAddress } from './screen.js'
import { command, readable } from './text.js'

/**
 * A flag set as the user has seen it.
 * @typedef {{set: string, document: string, revision?: string | null, version?: number | null}} FlagSet
 */
/** @typedef {{document: string} | {rollback_to: number}} Source */

const NO_FLAGS = '{\n  "flags": {}\n}\n'

const NEW_FLAG = `{
  "state": "ENABLED",
  "variants": { "on": true, "off": false },
  "defaultVariant": "off"
}`

/**
 * Returns a command of `quorate flags` in the chosen namespace.
 * @param {string} subcommand
 * @param {string[]} names
 * @param {Record<string, string | undefined>} options
 */
export function flagsCommand(subcommand, names = [], options = {}) {
  const endpoints = namespace() ? `quorate://${clientAddress()}?namespace=${namespace()}` : undefined
  return command(`flags ${subcommand}`, names, { endpoints, ...options })
}

/** @param {{count: number, differences: string[]}} compared */
export function differenceView({ count, differences }) {
  const line = (/** @type {string} */ text, /** @type {number} */ at) => {
    const kind = at === 0 ? 'subject' : text.startsWith('+') ? 'added' : text.startsWith('-') ? 'removed' : undefined
    return el('span', { class: kind }, `${readable(text)}\n`)
  }
  const lines = differences.flatMap((text) => text.trimEnd().split('\n').map(line))
  if (count === 0) return [el('p', {}, 'No flag differs.')]
  return [
    el('pre', { class: 'difference', tabindex: 0, 'aria-label': 'Difference' }, lines),
    rest(count, differences.length),
  ]
}

/**
 * Checks a new version, and asks whether to publish it. Fails with the problems if it has any.
 * @param {FlagSet} seen
 * @param {Source} source
 * @param {{title: string, message?: string, published?: () => void}} options
 */
async function review({ set, revision, version }, source, { title, message, published }) {
  const draft = { namespace: namespace() || undefined, set, revision, ...source }
  const checked = await change('/v1/flag-set/check', draft)
  if (checked.problems) throw new Error(checked.problems.join('\n'))

  confirmChange({
    title,
    about: differenceView(checked),
    fields: [
      { name: 'message', label: 'Message', value: message, hint: 'Why the flags change. The history keeps it.' },
    ],
    command: ({ message }) =>
      'rollback_to' in source
        ? flagsCommand('rollback', [set, String(source.rollback_to)], { message })
        : flagsCommand('set', [set, 'flags.json'], { message, version: version?.toString() }),
    action: 'Publish',
    isWide: true,
    change: async ({ message }) => {
      const done = await change('/v1/flag-set/publish', { ...draft, message })
      published?.()
      return `Published version ${done.version} of ${set}.`
    },
  })
}

/**
 * Asks for input, then shows the difference. The input stays until the new version is published.
 * @param {FlagSet} seen
 * @param {Pick<import('./dialogs.js').Dialog, 'title' | 'about' | 'fields' | 'isWide'>} dialog
 * @param {(values: import('./dialogs.js').Values) => {document: string, set?: string, message?: string}} draft
 */
function edit(seen, dialog, draft) {
  ask({
    ...dialog,
    action: 'Check',
    submit: async (values, close) => {
      const { document, set = seen.set, message } = draft(values)
      await review({ ...seen, set }, { document }, { title: 'Publish this change?', message, published: close })
      return undefined
    },
  })
}

/** @param {FlagSet} seen @param {string} key @param {boolean} enable */
export function switchFlag(seen, key, enable) {
  const message = `Switch ${key} ${enable ? 'on' : 'off'}`
  const document = withValue(seen.document, ['flags', key, 'state'], enable ? '"ENABLED"' : '"DISABLED"')
  attempt(message, () => review(seen, { document }, { title: `${message}?`, message }))
}

/** @param {FlagSet} seen @param {number} version */
export function rollBack(seen, version) {
  const message = `Roll back to version ${version}`
  attempt(message, () => review(seen, { rollback_to: version }, { title: `${message}?`, message }))
}

/** @param {FlagSet} seen @param {string} key @param {string} definition */
function withFlag({ document }, key, definition) {
  try {
    JSON.parse(definition)
  } catch (why) {
    throw new Error(`The definition is not JSON: ${/** @type {Error} */ (why).message}`)
  }
  return withValue(document, ['flags', key], definition)
}

/** @param {FlagSet} seen @param {string} key */
export function editFlag(seen, key) {
  const field = { name: 'definition', label: 'Definition', value: textAt(seen.document, ['flags', key]), rows: 16 }
  edit(seen, { title: `Edit ${key}`, fields: [field], isWide: true }, ({ definition }) => ({
    document: withFlag(seen, key, definition),
  }))
}

/** @param {FlagSet} seen */
export function editDocument(seen) {
  const field = { name: 'document', label: 'Document', value: seen.document, rows: 22 }
  edit(seen, { title: `Edit ${seen.set}`, fields: [field], isWide: true }, ({ document }) => ({ document }))
}

/** @param {FlagSet} [seen] Without it, the flag is the first one of a new set. */
export function addFlag(seen) {
  const base = seen ?? { set: '', document: NO_FLAGS }
  const fields = [
    ...(seen
      ? []
      : [{ name: 'set', label: 'Flag set', value: 'app', hint: 'An app loads one set with all its flags.' }]),
    { name: 'key', label: 'Name of the flag' },
    { name: 'definition', label: 'Definition', value: NEW_FLAG, rows: 8 },
  ]
  edit(base, { title: seen ? 'New flag' : 'New flag set', fields, isWide: true }, ({ set, key, definition }) => {
    if (textAt(base.document, ['flags', key])) throw new Error(`There is a flag ${key} already. Choose another name.`)
    return { set, document: withFlag(base, key, definition), message: `Add ${key}` }
  })
}

/**
 * Returns the shares that a clause has now, or that it can get. There are none for a rule that is too complex.
 * @param {any} flag
 * @param {any} rule
 */
export function sharesOf(flag, rule) {
  const current = fixedVariant(rule, flag)
  const others = Object.keys(flag.variants).filter((variant) => variant !== current)
  if (current === undefined || others.length === 0) return rollout(rule)?.shares
  return [...others.map((variant) => ({ variant, percent: 0 })), { variant: current, percent: 100 }]
}

/**
 * Asks for the shares of a rollout. The variants keep their order, so users keep theirs as far as the numbers allow.
 * @param {FlagSet} seen
 * @param {string} key
 * @param {import('./rules.js').Clause} clause
 * @param {import('./rules.js').Share[]} shares
 */
export function setPercentage(seen, key, { result, path }, shares) {
  const variants = shares.map(({ variant }) => variant)
  const attributes = { type: 'number', min: 0, max: 100, step: 'any' }
  const fields = shares.slice(0, -1).map(({ variant, percent }, at) => ({
    name: `share${at}`,
    label: `Percent of users who get ${readable(variant)}`,
    value: String(Number(percent.toFixed(3))),
    attributes,
  }))
  const about = el('p', {}, 'All others get ', name(variants[variants.length - 1]), '.')

  edit(seen, { title: `Roll out ${key}`, about, fields }, (values) => {
    const percents = fields.map((field) => Number(values[field.name]))
    // Weights are whole numbers.
    const scale = percents.every(Number.isInteger) ? 1 : 1000
    const weights = percents.map((percent) => Math.round(percent * scale))
    const remainder = weights.reduce((left, weight) => left - weight, 100 * scale)
    if (remainder < 0) throw new Error('Together, the shares are more than 100%.')

    const place = ['flags', key, ...path]
    const buckets = [...weights, remainder].map((weight, at) => `[${JSON.stringify(variants[at])}, ${weight}]`)
    const by = rollout(result)?.by === undefined ? [] : [textAt(seen.document, [...place, 'fractional', 0])]
    const document = withValue(seen.document, place, `{ "fractional": [${[...by, ...buckets].join(', ')}] }`)
    return { document, message: `${key}: ${variants[0]} for ${percents[0]}%` }
  })
}

/** @param {FlagSet} seen @param {string} flag */
export function tryContext({ set }, flag) {
  const hint = 'What the app knows about a user. targetingKey is the user’s id.'
  ask({
    title: `What would a user get for ${flag}?`,
    fields: [{ name: 'context', label: 'Context', value: '{"targetingKey": "user-1"}', rows: 4, hint }],
    command: ({ context }) => flagsCommand('eval', [set, flag], { context }),
    action: 'Evaluate',
    submit: async ({ context }) => {
      const found = await read(route('flags', set, 'evaluate'), { namespace: namespace(), flag, context })
      return facts([
        ['Value', found.value === null ? 'the app’s own default' : el('code', {}, readable(found.value))],
        ['Variant', found.variant ? name(found.variant) : '–'],
        ['Reason', found.reason],
        ['Decided by', found.rule ? name(words(found.rule)) : '–'],
      ])
    },
  })
}
