// Locks and elections: who holds them since when, and who waits.
import { instanceLink, route } from './address.js'
import { change } from './api.js'
import { confirmChange } from './dialogs.js'
import { el } from './dom.js'
import { badge, button, card, data, empty, inline, name, quiet, rest, sessionLink, since, table } from './parts.js'
import { chosenInstance, listNames } from './recipes.js'
import { command, count, instanceOption } from './text.js'

/** @typedef {import('./screen.js').Screen} Screen */

/**
 * Names a holder by what it has said about itself: its program and its host, or else its id.
 * @param {any} client
 */
function who(client) {
  const about = client.meta ?? client.data
  const { program, host, pid } = about ?? {}
  if (typeof host !== 'string') return about ? inline(name(client.holder), ' ', data(about)) : name(client.holder)

  const process = Number.isInteger(pid) && quiet(` pid ${pid}`)
  return typeof program === 'string' ? inline(name(program), ' on ', name(host), process) : inline(name(host), process)
}

/**
 * Names the first client of a list, and counts the others.
 * @param {any} list
 */
function firstOf({ first, count: all }) {
  return all === 0 ? quiet('none') : inline(who(first[0]), all > 1 && quiet(` and ${count(all - 1)} more`))
}

/**
 * Lists those who hold a lock or permits, or wait for them.
 * @param {any} list
 * @param {'holders' | 'waiters'} kind
 * @param {string} otherwise
 */
export function clients(list, kind, otherwise) {
  const hold = kind === 'holders'
  const rows = list.first.map((/** @type {any} */ client) => [
    who(client),
    client.mode ?? (client.permits ? `${client.permits} permits` : '–'),
    sessionLink(client.session),
    ...(hold ? [since(client.since_ms), client.token] : []),
  ])
  const columns = ['Client', 'Mode', 'Session', ...(hold ? ['#For', '#Fencing token'] : [])]
  return [table(columns, rows, otherwise), rest(list.count, rows.length)]
}

/** What differs between breaking a lock and deposing a leader. */
const TAKING = {
  lock: {
    action: 'Break',
    noun: 'lock',
    about: 'Its holders lose it at once, and their fencing tokens become invalid. The next in line gets it.',
    words: 'lock break',
    route: '/v1/lock/break',
    done: 'broken',
  },
  election: {
    action: 'Depose',
    noun: 'leader of',
    about: 'It stops leading at once, and its fencing token becomes invalid. The next candidate leads.',
    words: 'elect resign',
    route: '/v1/election/depose',
    done: 'deposed',
  },
}

/**
 * Returns the button that takes a grant away, but only from the holder that the user has seen.
 * @param {keyof typeof TAKING} recipe
 * @param {string} instance
 * @param {string} key
 * @param {any} holder
 */
function takeButton(recipe, instance, key, holder) {
  if (!holder) return null
  const { action, noun, about, words, route, done } = TAKING[recipe]
  const take = () =>
    confirmChange({
      title: `${action} the ${noun} ${key}?`,
      about: [el('p', {}, 'Held by ', who(holder), '.'), el('p', {}, about)],
      fields: [{ name: 'reason', label: 'Reason', value: 'by an operator', hint: 'The holder gets this text.' }],
      command: ({ reason }) =>
        command(words, [key], { ...instanceOption(recipe, instance), reason, token: holder.token }),
      action,
      isDangerous: true,
      change: async ({ reason }) => {
        await change(route, { instance, key, reason, token: holder.token })
        return `The ${noun} ${key} is ${done}.`
      },
    })
  return button(action, take, { about: key, kind: 'danger' })
}

/** @param {Screen} screen @param {string} instance */
async function showLocks(screen, instance) {
  const options = instanceOption('lock', instance)
  const { keys, top, bottom } = await listNames(screen, 'lock', instance)
  const rows = keys.map(({ key, state }) => [
    el('a', { href: instanceLink('lock', instance, { key }) }, name(key)),
    state ? firstOf(state.holders) : '–',
    state ? firstOf(state.waiters) : '–',
    since(state?.holders.first[0]?.since_ms),
    takeButton('lock', instance, key, state?.holders.first[0]),
  ])

  const none = empty(
    'No lock is held. This holds one for a minute:',
    `${command('lock run', ['report'], options)} -- sleep 60`,
  )
  screen.show(
    { title: 'Locks', about: 'A lock is listed while it is held.', command: command('lock ls', [], options) },
    top,
    card('', table(['Lock', 'Held by', 'Waiting', '#Held for', ''], rows, none)),
    bottom,
  )
}

/** @param {Screen} screen @param {string} instance @param {string} key */
async function showLock(screen, instance, key) {
  const { state } = await screen.read(route('recipes', instance, key))
  screen.show(
    {
      title: key,
      crumbs: [['Locks', instanceLink('lock', instance)]],
      buttons: [takeButton('lock', instance, key, state.holders.first[0])],
      command: command('lock show', [key], instanceOption('lock', instance)),
    },
    card('Held by', clients(state.holders, 'holders', 'No client holds it.')),
    card('Waiting, in order', clients(state.waiters, 'waiters', 'No client waits.')),
  )
}

/** @param {Screen} screen @param {string} instance */
async function showElections(screen, instance) {
  const options = instanceOption('election', instance)
  const { keys, top, bottom } = await listNames(screen, 'election', instance)
  const rows = keys.map(({ key, state }) => [
    el('a', { href: instanceLink('election', instance, { key }) }, name(key)),
    state ? (state.leader ? who(state.leader) : badge('none', 'bad')) : '–',
    state ? firstOf(state.candidates) : '–',
    since(state?.leader?.since_ms),
    takeButton('election', instance, key, state?.leader),
  ])

  const run = `${command('elect run', ['scheduler'], options)} -- sleep 60`
  const none = empty('No election has a candidate. This one leads for a minute:', run)
  screen.show(
    { title: 'Elections', about: 'Each has one leader at a time.', command: command('elect ls', [], options) },
    top,
    card('', table(['Election', 'Leader', 'Waiting', '#Leads for', ''], rows, none)),
    bottom,
  )
}

/** @param {Screen} screen @param {string} instance @param {string} key */
async function showElection(screen, instance, key) {
  const { leader, candidates } = (await screen.read(route('recipes', instance, key))).state
  const leads = leader ? [[who(leader), sessionLink(leader.session), since(leader.since_ms), leader.token]] : []
  const waiting = candidates.first.map((/** @type {any} */ one) => [who(one), sessionLink(one.session), one.priority])
  screen.show(
    {
      title: key,
      crumbs: [['Elections', instanceLink('election', instance)]],
      buttons: [takeButton('election', instance, key, leader)],
      command: command('elect show', [key], instanceOption('election', instance)),
    },
    card('Leader', table(['Client', 'Session', '#For', '#Fencing token'], leads, 'There is no leader.')),
    card(
      'Candidates, in order',
      table(['Client', 'Session', '#Priority'], waiting, 'No other client wants to lead.'),
      rest(candidates.count, waiting.length),
    ),
  )
}

/** @param {Screen} screen */
export function startLocks(screen) {
  const instance = chosenInstance(screen, 'lock')
  const key = screen.parameter('key')
  screen.every(3000, () => (key ? showLock(screen, instance, key) : showLocks(screen, instance)))
}

/** @param {Screen} screen */
export function startElections(screen) {
  const instance = chosenInstance(screen, 'election')
  const key = screen.parameter('key')
  screen.every(3000, () => (key ? showElection(screen, instance, key) : showElections(screen, instance)))
}
