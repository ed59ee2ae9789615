// Finds what needs attention, in the cluster's status and the node's metrics. The limits are those of
// `quorate monitoring alerts`.
import { instanceLink, link, namespaceOf } from './address.js'
import { now } from './api.js'
import { age, count, counted } from './text.js'

/** @typedef {{mood: 'bad' | 'warn', text: string, href: string}} Finding */
/** @typedef {import('./api.js').Metrics} Metrics */

/** Items and clients that wait longer are late, in seconds. */
const LATE_SECONDS = 900

/** A group is behind from this lag on. The alert looks at the trend instead, which a single reading doesn't have. */
const LAG_HIGH = 10_000

const DAY_MS = 86_400_000

/**
 * Returns the state of the cluster in one sentence, and whether it is good.
 * @param {any} status
 * @returns {[string, 'good' | 'warn' | 'bad']}
 */
export function health({ members, healthy, fault_margin: margin }) {
  if (members.length === 0) return ['This node belongs to no cluster yet.', 'bad']
  if (!healthy) return ['The cluster can’t serve requests through this node.', 'bad']
  if (members.length === 1) return ['The cluster works. It has one node, so it stops when that fails.', 'good']

  const answer = members.filter((/** @type {any} */ member) => member.reachable).length
  const all = answer === members.length ? `all ${answer} nodes answer` : `${answer} of ${members.length} nodes answer`
  if (margin < 1) return [`The cluster works, but ${all}: the next failure stops writes.`, 'warn']
  const mood = answer === members.length ? 'good' : 'warn'
  return [`The cluster works: ${all}, and ${counted(margin, 'node')} may fail.`, mood]
}

/**
 * Returns how urgent it is to renew a certificate.
 * @param {number} leftMs
 */
export const certificateMood = (leftMs) => (leftMs < 3 * DAY_MS ? 'bad' : leftMs < 21 * DAY_MS ? 'warn' : 'good')

/** @param {string} key @param {string} instance */
const named = (key, instance) => (namespaceOf(instance) ? `${key} in ${namespaceOf(instance)}` : key)

/**
 * @param {any} status
 * @param {Metrics} numbers
 * @returns {Finding[]}
 */
function ofCluster(status, numbers) {
  /** @type {any[]} */
  const members = status.members
  const lost = members.filter((member) => !member.reachable)
  /** @type {Finding[]} */
  const found = lost.map((member) => ({
    mood: 'bad',
    text: `Node ${member.name || member.id} (${member.client_address}) does not answer.`,
    href: link('cluster'),
  }))

  for (const { labels, value } of numbers.get('cert_expiry_timestamp_seconds') ?? []) {
    const left = value * 1000 - now()
    const mood = certificateMood(left)
    const text = `The certificate for ${labels.listener} ${left > 0 ? `expires in ${age(left)}` : 'has expired'}.`
    if (mood !== 'good') found.push({ mood, text, href: link('cluster') })
  }

  for (const warning of status.warnings) {
    const isRecipe = warning.startsWith('recipe instance ')
    const text = `${warning[0].toUpperCase()}${warning.slice(1)}.`
    found.push({ mood: isRecipe ? 'bad' : 'warn', text, href: link(isRecipe ? 'recipes' : 'cluster') })
  }
  return found
}

/**
 * @param {Metrics} numbers
 * @returns {Finding[]}
 */
function ofWork(numbers) {
  /**
   * @param {string} metric
   * @param {number} limit
   * @param {(labels: Record<string, string>, value: number) => Finding} finding
   */
  const above = (metric, limit, finding) =>
    (numbers.get(metric) ?? []).filter(({ value }) => value > limit).map(({ labels, value }) => finding(labels, value))
  /** @type {(mood: Finding['mood'], labels: Record<string, string>, rest: string) => Finding} */
  const group = (mood, { instance, group }, rest) => ({
    mood,
    text: `The group ${named(group, instance)} ${rest}.`,
    href: instanceLink('assignment', instance, { group }),
  })
  /** @type {(labels: Record<string, string>, rest: string) => Finding} */
  const queue = ({ recipe, queue }, rest) => ({
    mood: 'warn',
    text: `The queue ${named(queue, recipe)} ${rest}.`,
    href: instanceLink('queue', recipe, { key: queue }),
  })

  return [
    above('part_unowned_partitions', 0, (of, all) =>
      group('bad', of, `has ${counted(all, 'partition')} without an owner`),
    ),
    above('part_lag', LAG_HIGH, (of, lag) => group('warn', of, `is behind by ${count(lag)} offsets`)),
    above('queue_dead_letters', 0, (of, all) => queue(of, `has ${counted(all, 'dead letter')}`)),
    above('queue_oldest_ready_seconds', LATE_SECONDS, (of, seconds) =>
      queue(of, `has an item that has waited for ${age(1000 * seconds)}`),
    ),
    above('lock_oldest_waiter_seconds', LATE_SECONDS, ({ recipe }, seconds) => ({
      mood: 'warn',
      text: `A client has waited for ${named('a lock', recipe)} for ${age(1000 * seconds)}.`,
      href: instanceLink('lock', recipe),
    })),
  ].flat()
}

/**
 * Returns everything that needs attention, the most urgent first.
 * @param {any} status
 * @param {Metrics} numbers
 */
export function findings(status, numbers) {
  const all = [...ofCluster(status, numbers), ...ofWork(numbers)]
  return all.sort((left, right) => Number(right.mood === 'bad') - Number(left.mood === 'bad'))
}
