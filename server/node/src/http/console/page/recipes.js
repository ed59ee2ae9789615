// Recipes: the instances, the names in use in one of them, and the state behind a name: who holds a lock and who waits,
// the items of a queue, and so on.
import { address, change, read } from './api.js'
import { confirmChange } from './dialogs.js'
import { el } from './dom.js'
import { badge, data, facts, name, section, table } from './parts.js'
import { command, count, duration } from './text.js'

/** The commands of the standard recipes, where they differ from the name of the recipe. */
const COMMANDS = /** @type {Record<string, string>} */ ({ election: 'elect' })

/** @param {any} found An instance, or anything with its name and recipe. */
const options = ({ instance, recipe }) => ({ instance: instance === recipe ? undefined : instance })

/** @param {string} instance @param {Record<string, string>} more */
const link = (instance, more = {}) => address('/console/recipes', { instance, ...more })

/** @param {any} counted A list with its complete length. */
const rest = ({ count: all, first }) =>
  all > first.length && el('p', {}, `${count(all - first.length)} more are not shown.`)

/** @param {any} list @param {string} empty */
function clients(list, empty) {
  const rows = list.first.map((/** @type {any} */ client) => [
    name(client.holder),
    client.session,
    client.token ?? '–',
    client.mode ?? (client.permits ? `${client.permits} permits` : ''),
    data(client.meta),
  ])
  return [table(['holder', 'session', 'fencing token', 'mode', 'description'], rows, empty), rest(list)]
}

/** @param {any} found @param {() => void} changed */
function lock(found, changed) {
  const { instance, key, state } = found
  const holder = state.holders.first[0]
  const flags = { ...options(found), reason: 'released by an operator', token: holder?.token }
  const release = () =>
    confirmChange({
      title: 'Release this lock?',
      about: el(
        'span',
        {},
        'All holders of ',
        name(key),
        ' are notified with the reason and lose it at once. Their tokens become invalid.',
      ),
      command: command('lock break', [key], flags),
      action: 'Release',
      reason: flags.reason,
      change: async (reason) => {
        await change('/v1/lock/break', { instance, key, reason, token: holder.token })
        changed()
      },
    })

  return [
    section(
      'Held by',
      clients(state.holders, 'No client holds it.'),
      holder && el('button', { type: 'button', onclick: release }, 'Release …'),
    ),
    section(`Waiting (${count(state.waiters.count)})`, clients(state.waiters, 'No client waits.')),
  ]
}

/** @param {any} found */
function semaphore({ state }) {
  return [
    facts([['permits in use', `${count(state.used)} of ${count(state.limit)}`]]),
    section('Held by', clients(state.holders, 'No client holds a permit.')),
    section(`Waiting (${count(state.waiters.count)})`, clients(state.waiters, 'No client waits.')),
  ]
}

/** @param {any} found */
function election({ state: { leader, candidates } }) {
  const rows = candidates.first.map((/** @type {any} */ one) => [
    name(one.holder),
    one.session,
    one.priority,
    data(one.data),
  ])
  const leads = leader
    ? facts([
        ['leader', name(leader.holder)],
        ['session', leader.session],
        ['fencing token', leader.token],
        ['data', data(leader.data)],
      ])
    : el('p', {}, badge('no leader', 'bad'))
  return [
    leads,
    section('Candidates', table(['candidate', 'session', 'priority', 'data'], rows, 'None.'), rest(candidates)),
  ]
}

/** @param {any} found @param {() => void} changed */
function queue(found, changed) {
  const { instance, key, state } = found
  const { stats, dead_letters: letters, next } = state
  const revive = (/** @type {any} */ letter) =>
    confirmChange({
      title: 'Return this item to the queue?',
      about: el('span', {}, 'Consumers of ', name(key), ' can take it again, with all its attempts.'),
      command: command('queue dead revive', [key, letter.id], options(found)),
      action: 'Return',
      change: async () => {
        await change('/v1/queue/dead/revive', { instance, key, id: letter.id })
        changed()
      },
    })

  const rows = letters.map((/** @type {any} */ letter) => [
    letter.id,
    data(letter.data),
    data(letter.reason),
    letter.attempts,
    el('button', { type: 'button', onclick: () => revive(letter), 'aria-label': `Return ${letter.id}` }, 'Return …'),
  ])

  return [
    facts([
      ['ready', count(stats.ready)],
      ['delayed', count(stats.delayed)],
      ['in flight', count(stats.in_flight)],
      ['dead letters', count(stats.dead)],
      ['waiting consumers', count(stats.takers)],
      ['limit', count(stats.max)],
      ['attempts', count(stats.attempts)],
      ['visibility timeout', duration(stats.visibility_ms)],
    ]),
    section('Dead letters', table(['id', 'data', 'last failure', 'attempts', 'change'], rows, 'None.')),
    next && el('p', {}, el('a', { href: link(instance, { key, after: next }) }, 'Next page')),
  ]
}

/** @param {any} found */
function group({ state: { members } }) {
  const rows = members.first.map((/** @type {any} */ member) => [
    name(member.id),
    member.present ? badge('present', 'good') : badge('away', 'warn'),
    member.session ?? '–',
    (member.tags ?? []).join(', '),
    data(member.meta),
  ])
  return [
    table(['member', 'state', 'session', 'tags', 'description'], rows, 'The group has no members.'),
    rest(members),
  ]
}

/** @param {any} found */
function counter({ state }) {
  return [
    facts([
      ['number', state.number ?? '–'],
      ['shared value', data(state.value)],
      ['its version', state.version],
    ]),
  ]
}

/** @param {any} found */
function barrier({ state: { state } }) {
  return [facts(Object.entries(state).map(([part, value]) => [part.replace('_', ' '), data(value)]))]
}

const VIEWS = /** @type {Record<string, (found: any, changed: () => void) => any[]>} */ ({
  lock,
  semaphore,
  election,
  queue,
  group,
  counter,
  barrier,
})

/** @param {import('./main.js').Screen} screen @param {string} instance @param {string} key */
async function showKey(screen, instance, key) {
  const path = `/v1/recipes/${encodeURIComponent(instance)}/${encodeURIComponent(key)}`
  const found = await read(path, { after: screen.parameter('after') }, screen.signal)
  const words = `${COMMANDS[found.recipe] ?? found.recipe} ${found.recipe === 'counter' ? 'get' : 'show'}`
  const back = el(
    'p',
    { class: 'crumbs' },
    el('a', { href: '/console/recipes' }, 'recipes'),
    ' / ',
    el('a', { href: link(instance) }, name(instance)),
  )
  screen.show(key, command(words, [key], options(found)), back, ...VIEWS[found.recipe](found, () => screen.again()))
}

/** @param {import('./main.js').Screen} screen @param {string} instance */
async function showInstance(screen, instance) {
  const query = { kind: screen.parameter('kind'), after: screen.parameter('after') }
  const found = await read(`/v1/recipes/${encodeURIComponent(instance)}`, query, screen.signal)
  const isQueue = found.recipe === 'queue'
  const columns = isQueue ? ['name', 'ready', 'delayed', 'in flight', 'dead letters'] : ['name', 'clients']
  const kinds = found.kinds.map((/** @type {any} */ { kind, keys, more }) => {
    const rows = keys.map((/** @type {any} */ row) => {
      const counts = isQueue ? [row.ready, row.delayed, row.in_flight, row.dead] : [row.count]
      return [
        el('a', { href: link(instance, { key: row.key }) }, name(row.key)),
        ...counts.map((number) => count(number ?? 0)),
      ]
    })
    const next = more && el('a', { href: link(instance, { kind, after: keys.at(-1).key }) }, 'Next page')
    return section(`In use: ${kind}`, table(columns, rows, 'None.'), el('p', {}, next))
  })

  const listed = found.kinds.length > 0
  const words = listed ? `${COMMANDS[found.recipe] ?? found.recipe} ls` : 'recipe describe'
  const back = el('p', { class: 'crumbs' }, el('a', { href: '/console/recipes' }, 'recipes'))
  const other = el(
    'p',
    {},
    'This recipe has no names to list. The command above shows its queries, and ',
    el('code', {}, command('query', [instance, 'METHOD'])),
    ' runs one.',
  )

  screen.show(
    instance,
    command(words, listed ? [] : [instance], listed ? options(found) : {}),
    back,
    ...(listed ? kinds : [other]),
  )
}

/** @param {import('./main.js').Screen} screen */
async function showAll(screen) {
  const { instances, standard_pending: pending } = await read('/v1/recipes', {}, screen.signal)
  const rows = instances.map((/** @type {any} */ found) => {
    const href = found.recipe === 'assignment' ? address('/console/partitions', options(found)) : link(found.instance)
    const mood = found.status === 'active' ? 'good' : 'warn'
    return [
      el('a', { href }, name(found.instance)),
      found.recipe ? `${found.recipe} ${found.version}` : '–',
      el('span', {}, badge(found.status, mood), found.migrating && ' migrating'),
      count(found.parked),
      found.faults ? `${count(found.faults)}, last: ${found.last_fault ?? 'unknown'}` : '0',
    ]
  })
  screen.show(
    'Recipes',
    command('recipe list'),
    pending && el('p', {}, 'The standard recipes are being installed.'),
    table(['instance', 'recipe', 'state', 'waiting calls', 'faults'], rows, 'No recipe is installed.'),
  )
}

/** @param {import('./main.js').Screen} screen */
export function start(screen) {
  const [instance, key] = [screen.parameter('instance'), screen.parameter('key')]
  screen.every(3000, () => {
    if (!instance) return showAll(screen)
    return key ? showKey(screen, instance, key) : showInstance(screen, instance)
  })
}
