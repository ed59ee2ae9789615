// Charts of the series that the node keeps for an hour.
import { el, svg } from './dom.js'
import { age } from './text.js'

/** The size of a chart's own coordinates. It is stretched to its place. */
const WIDTH = 600
const HEIGHT = 100

/** The time axis grows with the history in these steps, in minutes. */
const SPANS = [2, 5, 10, 20, 30, 60]

/** Samples that are further apart have a gap between them, in ms. */
const GAP_MS = 35_000

/** @typedef {{times_ms: number[], series: Record<string, (number | null)[]>}} History */
/** @typedef {(value: number) => string} Format */

/**
 * Returns the smallest round number that is at least this one.
 * @param {number} value
 */
function roundUp(value) {
  if (value <= 0) return 1
  const power = 10 ** Math.floor(Math.log10(value))
  return power * ([1, 2, 4, 6, 8].find((step) => step * power >= value) ?? 10)
}

/**
 * Returns the parts of a series between its gaps, each as times and values.
 * @param {number[]} times
 * @param {(number | null)[]} values
 */
function stretches(times, values) {
  /** @type {[number, number][][]} */
  const found = []
  values.forEach((value, at) => {
    if (value === null) return
    const continues = at > 0 && values[at - 1] !== null && times[at] - times[at - 1] <= GAP_MS
    if (!continues) found.push([])
    found.at(-1)?.push([times[at], value])
  })
  return found
}

/**
 * Draws one series. Its caption has the last value, or the one below the pointer.
 * @param {string} title
 * @param {History} history
 * @param {string} name
 * @param {Format} format
 */
export function chart(title, { times_ms: times, series }, name, format) {
  const parts = stretches(times, series[name] ?? [])
  const samples = parts.flat()
  const end = times.at(-1) ?? 0
  const minutes = SPANS.find((span) => span * 60_000 >= end - (times[0] ?? 0)) ?? 60
  const top = roundUp(Math.max(0, ...samples.map(([, value]) => value)))

  const x = (/** @type {number} */ ms) => (WIDTH * (1 - (end - ms) / (minutes * 60_000))).toFixed(1)
  const y = (/** @type {number} */ value) => (HEIGHT * (1 - value / top)).toFixed(1)
  const shapes = parts.flatMap((part) => {
    // The first point is repeated, so that a single sample is a dot.
    const points = [part[0], ...part].map(([ms, value]) => `${x(ms)},${y(value)}`).join(' ')
    const area = `${x(part[0][0])},${HEIGHT} ${points} ${x(part[part.length - 1][0])},${HEIGHT}`
    return [svg('polygon', { points: area }), svg('polyline', { points })]
  })
  const grid = svg('path', { d: `M0 0H${WIDTH}M0 ${HEIGHT / 2}H${WIDTH}M0 ${HEIGHT}H${WIDTH}` })

  const latest = samples.length > 0 ? format(samples[samples.length - 1][1]) : '–'
  const caption = (/** @type {Event} */ event, /** @type {string} */ text) => {
    const figure = /** @type {Element} */ (event.currentTarget).closest('figure')
    figure?.querySelector('strong')?.replaceChildren(text)
  }
  const onpointermove = (/** @type {PointerEvent} */ event) => {
    const { left, width } = /** @type {Element} */ (event.currentTarget).getBoundingClientRect()
    const pointed = end - (1 - (event.clientX - left) / width) * minutes * 60_000
    const [ms, value] = samples.find(([ms]) => ms >= pointed) ?? []
    if (ms !== undefined && value !== undefined) caption(event, `${format(value)}, ${age(end - ms)} ago`)
  }
  const onpointerleave = (/** @type {Event} */ event) => caption(event, latest)

  const box = { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: 'none', 'aria-hidden': 'true' }
  return el(
    'figure',
    { class: 'card chart' },
    el('figcaption', {}, title, el('strong', {}, latest)),
    el('div', { class: 'values' }, el('small', {}, format(top)), el('small', {}, '0')),
    svg('svg', { ...box, onpointermove, onpointerleave }, grid, shapes),
    el('div', { class: 'times' }, el('small', {}, `${minutes} min ago`), el('small', {}, 'now')),
  )
}
