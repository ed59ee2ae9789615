// Queues: how much waits and for how long, the next items, and dead letters with their reasons.
import { instanceLink, route } from './address.js'
import { change, metrics, sample } from './api.js'
import { chart } from './chart.js'
import { confirmChange } from './dialogs.js'
import { el } from './dom.js'
import { actions, button, card, data, empty, facts, marked, name, nextPage, rest, table, tiles } from './parts.js'
import { chosenInstance, listNames } from './recipes.js'
import { age, command, compact, count, counted, duration, instanceOption } from './text.js'

/** @typedef {import('./screen.js').Screen} Screen */
/** @typedef {{instance: string, key: string}} Queue */

/** @param {import('./api.js').Metrics} numbers @param {Queue} queue @param {number} ready */
function oldest(numbers, { instance, key }, ready) {
  const seconds = sample(numbers, 'queue_oldest_ready_seconds', { recipe: instance, queue: key })
  return ready > 0 && seconds !== undefined ? age(1000 * seconds) : '–'
}

/** Ids are padded with zeros, so that they sort. @param {string} id */
const shortId = (id) => el('code', { title: id }, id.replace(/^0+(?=\d)/, ''))

/** @param {Queue} queue @param {string} [id] Without it, all dead letters. */
function revive(queue, id) {
  const options = instanceOption('queue', queue.instance)
  confirmChange({
    title: id ? 'Revive this dead letter?' : 'Revive all dead letters?',
    about: ['Consumers of ', name(queue.key), ` can take ${id ? 'it' : 'them'} again, with all attempts.`],
    command: command('queue dead revive', id ? [queue.key, id] : [queue.key], id ? options : { ...options, all: true }),
    action: 'Revive',
    change: async () => {
      const { revived = 1 } = await change('/v1/queue/dead/revive', { ...queue, id, all: !id })
      return `Revived ${counted(revived, 'dead letter')}.`
    },
  })
}

/** @param {Queue} queue @param {any} letter */
function deleteLetter(queue, { id, data: content }) {
  confirmChange({
    title: 'Delete this dead letter?',
    about: [el('p', {}, data(content)), el('p', {}, 'This can’t be undone.')],
    command: command('queue dead rm', [queue.key, id], instanceOption('queue', queue.instance)),
    action: 'Delete',
    isDangerous: true,
    change: async () => {
      await change('/v1/queue/dead/delete', { ...queue, id })
      return 'The dead letter is deleted.'
    },
  })
}

/** @param {Queue} queue @param {number} waiting */
function purge(queue, waiting) {
  confirmChange({
    title: `Purge the queue ${queue.key}?`,
    about: `This deletes all waiting and delayed items, now ${count(waiting)}, and can’t be undone. Items in progress and dead letters stay.`,
    command: command('queue purge', [queue.key], instanceOption('queue', queue.instance)),
    action: 'Purge',
    isDangerous: true,
    change: async () => `Deleted ${counted((await change('/v1/queue/purge', queue)).purged, 'item')}.`,
  })
}

/** @param {Queue} queue @param {any} state */
function deadLetters(queue, { stats, dead_letters: letters, next }) {
  const rows = letters.map((/** @type {any} */ letter) => [
    data(letter.data),
    typeof letter.reason === 'string' ? name(letter.reason) : data(letter.reason),
    shortId(letter.id),
    letter.attempts,
    actions(
      button('Revive', () => revive(queue, letter.id), { about: letter.id }),
      button('Delete', () => deleteLetter(queue, letter), { about: letter.id, kind: 'danger' }),
    ),
  ])
  return card(
    ['Dead letters', stats.dead > 1 && button('Revive all', () => revive(queue))],
    table(['Item', 'Last failure', 'Id', '#Attempts', ''], rows, 'No item has used up its attempts.'),
    nextPage(next && instanceLink('queue', queue.instance, { key: queue.key, after: next })),
  )
}

/** @param {any} state */
function waitingItems({ stats, items }) {
  if (!items) return card('Next items', el('p', { class: 'quiet' }, 'This version of the recipe can’t show its items.'))
  const rows = items.map((/** @type {any} */ item) => [data(item.data), shortId(item.id), item.priority, item.attempts])
  const shown = table(['Item', 'Id', '#Priority', '#Attempts'], rows, 'No item waits.')
  return card('Next items', shown, rest(stats.ready, rows.length))
}

/** @param {Screen} screen @param {Queue} queue */
async function showQueue(screen, queue) {
  const { instance, key } = queue
  const [{ state }, history, numbers] = await Promise.all([
    screen.read(route('recipes', instance, key), { after: screen.parameter('after') }),
    screen.read('/v1/history', { instance, queue: key }),
    metrics(screen.signal),
  ])
  const { stats } = state
  const waiting = stats.ready + stats.delayed

  screen.show(
    {
      title: key,
      crumbs: [['Queues', instanceLink('queue', instance)]],
      buttons: [waiting > 0 && button('Purge', () => purge(queue, waiting), { kind: 'danger' })],
      command: command('queue show', [key], instanceOption('queue', instance)),
    },
    tiles(
      { label: 'Waiting', value: count(stats.ready) },
      { label: 'Oldest item', value: oldest(numbers, queue, stats.ready) },
      { label: 'In progress', value: count(stats.in_flight) },
      { label: 'Delayed', value: count(stats.delayed) },
      { label: 'Idle consumers', value: count(stats.takers) },
      { label: 'Dead letters', value: count(stats.dead), mood: stats.dead > 0 && 'warn' },
    ),
    el(
      'div',
      { class: 'charts' },
      chart('Waiting items', history, 'ready_items', compact),
      chart('Age of the oldest item', history, 'oldest_seconds', (seconds) => age(1000 * seconds)),
    ),
    deadLetters(queue, state),
    waitingItems(state),
    card(
      'Configuration',
      facts([
        ['Most items', count(stats.max)],
        ['Attempts', count(stats.attempts)],
        ['Visibility timeout', duration(stats.visibility_ms)],
      ]),
    ),
  )
}

/** @param {Screen} screen @param {string} instance */
async function showAll(screen, instance) {
  const options = instanceOption('queue', instance)
  const [{ keys, top, bottom }, numbers] = await Promise.all([
    listNames(screen, 'queue', instance),
    metrics(screen.signal),
  ])
  const rows = keys.map(({ key, ready, in_flight: taken, delayed, dead }) => [
    el('a', { href: instanceLink('queue', instance, { key }) }, name(key)),
    count(ready),
    oldest(numbers, { instance, key }, ready),
    count(taken),
    count(delayed),
    marked(dead, 'warn'),
  ])

  const none = empty('There is no queue. The first item creates one:', command('queue put', ['jobs', 'hello'], options))
  screen.show(
    { title: 'Queues', about: 'Each item goes to one consumer at a time.', command: command('queue ls', [], options) },
    top,
    card('', table(['Queue', '#Waiting', '#Oldest', '#In progress', '#Delayed', '#Dead letters'], rows, none)),
    bottom,
  )
}

/** @param {Screen} screen */
export function start(screen) {
  const instance = chosenInstance(screen, 'queue')
  const key = screen.parameter('key')
  screen.every(3000, () => (key ? showQueue(screen, { instance, key }) : showAll(screen, instance)))
}
