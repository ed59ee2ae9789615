// All charts of this node for the last hour. For more, let Prometheus read /metrics.
import { link } from './address.js'
import { chart } from './chart.js'
import { el } from './dom.js'
import { bytes, compact, duration } from './text.js'

/** The title and the format of each series. @type {Record<string, [string, import('./chart.js').Format]>} */
const CHARTS = {
  requests_per_second: ['Requests per second', compact],
  writes_per_second: ['Writes per second', compact],
  sync_ms: ['Disk sync, 99th percentile', duration],
  ready_items: ['Items waiting in queues', compact],
  lock_waiters: ['Clients waiting for locks', compact],
  partition_lag: ['Lag of partitions', compact],
  follower_lag: ['Entries that a follower lacks', compact],
  sessions: ['Sessions', compact],
  watches: ['Watches', compact],
  events_per_second: ['Events per second', compact],
  znodes: ['Znodes', compact],
  data_bytes: ['Data of znodes', bytes],
  stored_bytes: ['Log and snapshots', bytes],
  memory_bytes: ['Memory', bytes],
  cpu_seconds_per_second: ['Share of one CPU', (share) => `${Math.round(100 * share)}%`],
}

/**
 * Draws the first charts, which are the most important ones.
 * @param {import('./chart.js').History} history
 */
export function charts(history, limit = Number.POSITIVE_INFINITY) {
  const chosen = Object.entries(CHARTS).slice(0, limit)
  return el('div', { class: 'charts' }, ...chosen.map(([name, [title, format]]) => chart(title, history, name, format)))
}

/** @param {import('./screen.js').Screen} screen */
export function start(screen) {
  screen.every(5000, async () => {
    const history = await screen.read('/v1/history')
    const frame = {
      title: 'Metrics of this node',
      about: 'The node keeps them for an hour. For longer times and for alerts, let Prometheus read /metrics.',
      command: `curl ${new URL('../metrics', location.href)}`,
    }
    screen.show({ ...frame, crumbs: [['Overview', link('overview')]] }, charts(history))
  })
}
