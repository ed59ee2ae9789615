// The first screen: what needs attention, a few numbers, and the last hour. It covers all namespaces.
import { link } from './address.js'
import { metrics } from './api.js'
import { findings, health } from './attention.js'
import { el } from './dom.js'
import { charts } from './metrics.js'
import { badge, card, rest, tiles } from './parts.js'
import { readStatus } from './screen.js'
import { command, count, readable } from './text.js'

const FINDINGS_SHOWN = 20
const CHARTS_SHOWN = 6

/** @param {any} status */
export function healthBanner(status) {
  const [sentence, mood] = health(status)
  return el('p', { class: `health ${mood}`, role: 'status' }, sentence)
}

/** @param {import('./attention.js').Finding[]} all */
function attention(all) {
  if (all.length === 0) return card('', el('p', { class: 'quiet' }, 'Nothing needs your attention.'))

  const items = all.slice(0, FINDINGS_SHOWN).map(({ mood, text, href }) => {
    const urgency = badge(mood === 'bad' ? 'Critical' : 'Warning', mood)
    return el('li', {}, el('a', { href }, urgency, el('span', {}, readable(text))))
  })
  return card('Needs attention', el('ul', { class: 'findings' }, ...items), rest(all.length, FINDINGS_SHOWN))
}

/** @param {import('./screen.js').Screen} screen */
export function start(screen) {
  screen.every(3000, async () => {
    const [status, numbers, history] = await Promise.all([
      readStatus(screen.signal),
      metrics(screen.signal),
      screen.read('/v1/history'),
    ])
    const sum = (/** @type {string} */ name) => (numbers.get(name) ?? []).reduce((all, { value }) => all + value, 0)
    const answering = status.members.filter((/** @type {any} */ member) => member.reachable).length
    const nodes = `${answering} of ${status.members.length}`

    screen.show(
      { title: 'Overview', command: command('check') },
      healthBanner(status),
      attention(findings(status, numbers)),
      tiles(
        { label: 'Nodes', value: nodes, mood: answering < status.members.length && 'bad', href: link('cluster') },
        { label: 'Sessions', value: count(status.sessions), href: link('sessions') },
        { label: 'Waiting for locks', value: count(sum('lock_waiters')), href: link('locks') },
        { label: 'Items in queues', value: count(sum('queue_ready_items')), href: link('queues') },
        { label: 'Partitions', value: count(sum('part_partitions')), href: link('partitions') },
        { label: 'Znodes', value: count(status.znodes), href: link('data') },
      ),
      el('div', { class: 'head' }, el('h2', {}, 'The last hour'), el('a', { href: link('metrics') }, 'All charts')),
      charts(history, CHARTS_SHOWN),
    )
  })
}
