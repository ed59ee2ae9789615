// Metrics of this node as small charts, from /metrics. The last ten minutes are kept as long as the page is open; for
// more, let Prometheus read /metrics.
import { metrics } from './api.js'
import { el, svg } from './dom.js'
import { bytes, count, duration } from './text.js'

/** Time between two readings, in ms, and how many are kept. */
const EVERY = 2000
const KEPT = 300

/** @typedef {Map<string, import('./api.js').Sample[]>} Reading */
/** @typedef {{at: number, numbers: Reading}} Past */

/** @type {Past[]} */
const readings = []

/** @param {Reading} numbers @param {string} name */
const sum = (numbers, name) => (numbers.get(name) ?? []).reduce((all, { value }) => all + value, 0)

/** @param {string} name @returns {(now: Past, before: Past) => number} */
const gauge = (name) => (now) => sum(now.numbers, name)

/** The increase of a counter per second. @param {string} name @returns {(now: Past, before: Past) => number} */
const rate = (name) => (now, before) =>
  Math.max(0, ((sum(now.numbers, name) - sum(before.numbers, name)) * 1000) / Math.max(1, now.at - before.at))

/**
 * The 99th percentile of what a histogram has counted between two readings, in ms; 0 if it is nothing.
 * @param {string} name
 * @returns {(now: Past, before: Past) => number}
 */
const percentile = (name) => (now, before) => {
  const old = new Map((before.numbers.get(`${name}_bucket`) ?? []).map(({ labels, value }) => [labels.le, value]))
  const buckets = (now.numbers.get(`${name}_bucket`) ?? []).map(({ labels, value }) => [
    labels.le,
    value - (old.get(labels.le) ?? 0),
  ])
  const all = Number(buckets.at(-1)?.[1] ?? 0)
  const found = buckets.find(([, value]) => all > 0 && Number(value) >= all * 0.99 && Number(value) > 0)
  return found ? 1000 * (found[0] === '+Inf' ? 34 : Number(found[0])) : 0
}

/** @type {[string, (now: Past, before: Past) => number, (value: number) => string][]} */
const CHARTS = [
  ['requests per second', rate('requests_total'), (value) => count(Math.round(value))],
  ['log entries applied per second', rate('raft_proposals_applied_total'), (value) => count(Math.round(value))],
  ['sync of the log, 99th percentile', percentile('wal_fsync_seconds'), duration],
  ['entries that followers lack', gauge('raft_follower_lag_entries'), count],
  ['sessions', gauge('sessions'), count],
  ['watches', gauge('watches'), count],
  ['events sent per second', rate('watch_events_total'), (value) => count(Math.round(value))],
  ['znodes', gauge('znodes'), count],
  ['data of znodes', gauge('data_bytes'), bytes],
  ['log and snapshots', gauge('db_size_bytes'), bytes],
  ['memory of the process', gauge('process_resident_memory_bytes'), bytes],
  [
    'CPU time',
    (now, before) => 100 * rate('process_cpu_seconds_total')(now, before),
    (value) => `${Math.round(value)}%`,
  ],
]

/**
 * @param {string} title
 * @param {number[]} values
 * @param {(value: number) => string} text
 */
function chart(title, values, text) {
  const top = Math.max(...values, 0)
  const last = values.at(-1) ?? 0
  const x = (/** @type {number} */ at) => 200 - (values.length - 1 - at) * (200 / (KEPT - 1))
  const points = values.map(
    (value, at) => `${x(at).toFixed(1)},${(48 - (top > 0 ? (44 * value) / top : 0)).toFixed(1)}`,
  )
  const line = svg('polyline', { points: points.join(' ') })
  const area = svg('polygon', { points: `${x(0).toFixed(1)},50 ${points.join(' ')} 200,50` })
  const picture = svg('svg', { viewBox: '0 0 200 50', preserveAspectRatio: 'none', 'aria-hidden': 'true' }, area, line)
  return el(
    'figure',
    {},
    el('figcaption', {}, title, el('strong', {}, text(last))),
    picture,
    el('small', {}, `highest: ${text(top)}`),
  )
}

/** @param {import('./main.js').Screen} screen */
export function start(screen) {
  screen.every(EVERY, async () => {
    readings.push({ numbers: await metrics(screen.signal), at: performance.now() })
    readings.splice(0, readings.length - KEPT)
    const charts = CHARTS.map(([title, value, text]) => {
      const values = readings.map((now, at) => value(now, readings[Math.max(0, at - 1)]))
      return chart(title, values, text)
    })
    const minutes = Math.round((KEPT * EVERY) / 60_000)
    const about = `Up to ${minutes} minutes, while this page is open. Prometheus can read the same address.`
    screen.show(
      'Metrics of this node',
      `curl ${location.origin}/metrics`,
      el('p', { class: 'quiet' }, about),
      el('div', { class: 'charts' }, ...charts),
    )
  })
}
