// The targeting of a flag in words. What has no words here is shown as JSON, so nothing is left out.

/** @typedef {import('./json-text.js').Path} Path */
/** @typedef {{variant: string, percent: number}} Share */

/**
 * One case of a flag's targeting.
 * @typedef {object} Clause
 * @property {string} [when] Its condition. The last one has none.
 * @property {any} result The rule that gives the variant; null for the default one.
 * @property {Path} path Where that rule is in the flag, or would be.
 */

/** @type {Map<string, string>} */
const RELATIONS = new Map([
  ['==', 'is'],
  ['===', 'is'],
  ['!=', 'is not'],
  ['!==', 'is not'],
  ['<', 'is less than'],
  ['<=', 'is at most'],
  ['>', 'is more than'],
  ['>=', 'is at least'],
  ['starts_with', 'starts with'],
  ['ends_with', 'ends with'],
])

/** @type {Map<string, string>} */
const VERSIONS = new Map([
  ['=', 'is version'],
  ['!=', 'is not version'],
  ['<', 'is below version'],
  ['<=', 'is at most version'],
  ['>', 'is above version'],
  ['>=', 'is at least version'],
  ['^', 'has the major version of'],
  ['~', 'has the minor version of'],
])

/**
 * Returns the operator of a rule and its arguments; no operator for a plain value.
 * @param {any} rule
 * @returns {[string, any[]]}
 */
function split(rule) {
  const entries = rule !== null && typeof rule === 'object' && !Array.isArray(rule) ? Object.entries(rule) : []
  if (entries.length !== 1) return ['', []]
  const [operator, given] = entries[0]
  return [operator, Array.isArray(given) ? given : [given]]
}

/** @param {any} rule */
const operand = (rule) => (['and', 'or'].includes(split(rule)[0]) ? `(${words(rule)})` : words(rule))

/**
 * Returns a condition or a value in words.
 * @param {any} rule
 * @returns {string}
 */
export function words(rule) {
  const [operator, parts] = split(rule)
  const [first, second, third] = parts

  if (Array.isArray(rule)) return rule.map(operand).join(', ')
  if (operator === 'var' && typeof first === 'string' && first !== '' && parts.length <= 2) {
    return parts.length === 1 ? first : `${first} (or else ${operand(second)})`
  }
  if (operator === '$ref' && typeof first === 'string') return `the shared rule ${first}`
  if ((operator === 'and' || operator === 'or') && parts.length > 0) return parts.map(operand).join(` ${operator} `)
  if (operator === '!' && parts.length === 1) return `not (${words(first)})`
  if (RELATIONS.has(operator) && parts.length === 2) {
    return `${operand(first)} ${RELATIONS.get(operator)} ${operand(second)}`
  }
  if (operator === 'in' && parts.length === 2) {
    return `${operand(first)} ${Array.isArray(second) ? 'is one of' : 'is in'} ${operand(second)}`
  }
  if (operator === 'sem_ver' && VERSIONS.has(second))
    return `${operand(first)} ${VERSIONS.get(second)} ${operand(third)}`
  return JSON.stringify(rule)
}

/**
 * Returns the cases of a flag's targeting, of which the first that matches decides.
 * @param {any} rule
 * @param {Path} path
 * @returns {Clause[]}
 */
export function clauses(rule, path = ['targeting']) {
  const [operator, parts] = split(rule)
  if (operator !== 'if' || parts.length < 2) {
    const isEmpty = rule === undefined || JSON.stringify(rule) === '{}'
    return [{ result: isEmpty ? null : rule, path }]
  }

  const found = []
  let at = 0
  for (; at + 1 < parts.length; at += 2) {
    found.push({ when: words(parts[at]), result: parts[at + 1], path: [...path, 'if', at + 1] })
  }
  return [...found, ...clauses(parts[at], [...path, 'if', at])]
}

/**
 * Returns the shares of a rollout, and what it hashes instead of the user's id. Other rules have none.
 * @param {any} rule
 * @returns {{shares: Share[], by?: any} | undefined}
 */
export function rollout(rule) {
  const [operator, parts] = split(rule)
  const by = Array.isArray(parts[0]) ? undefined : parts[0]
  const buckets = parts.slice(by === undefined ? 0 : 1)
  const isPlain = (/** @type {any} */ bucket) =>
    Array.isArray(bucket) && typeof bucket[0] === 'string' && typeof (bucket[1] ?? 1) === 'number'
  if (operator !== 'fractional' || !buckets.every(isPlain)) return undefined

  const total = buckets.reduce((sum, [, weight = 1]) => sum + weight, 0)
  if (!(total > 0)) return undefined
  return { shares: buckets.map(([variant, weight = 1]) => ({ variant, percent: (100 * weight) / total })), by }
}

/**
 * Returns the variant that a rule always gives, if it is that simple.
 * @param {any} rule
 * @param {any} flag
 * @returns {string | undefined}
 */
export function fixedVariant(rule, flag) {
  if (rule === null) return flag.defaultVariant ?? undefined
  return ['string', 'boolean'].includes(typeof rule) ? String(rule) : undefined
}

/**
 * Returns what a rule gives, in words.
 * @param {any} rule
 * @param {any} flag
 */
export function outcome(rule, flag) {
  const found = rollout(rule)
  if (!found) return fixedVariant(rule, flag) ?? (rule === null ? 'the app’s own default' : words(rule))

  const shares = found.shares.map(({ variant, percent }) => `${Number(percent.toPrecision(4))}% ${variant}`).join(', ')
  return found.by === undefined ? shares : `${shares}, by ${words(found.by)}`
}
