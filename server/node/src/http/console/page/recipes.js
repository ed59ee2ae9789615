// Recipes: all instances with their fuel and failures, and the standard recipes that have no screen of their own.
// Also what the screens of the others share: choosing an instance, and listing its names.
import { go, instanceLink, instanceOf, link, namespace, namespaceOf, route, SCREEN_OF } from './address.js'
import { el } from './dom.js'
import { clients } from './locks.js'
import {
  badge,
  card,
  data,
  empty,
  facts,
  inline,
  marked,
  name,
  nextPage,
  quiet,
  rest,
  search,
  sessionLink,
  table,
  tabs,
} from './parts.js'
import { command, compact, count, instanceOption, readable } from './text.js'

/** @typedef {import('./screen.js').Screen} Screen */

/** A list gets a filter from this number of names on. */
const FILTER_FROM = 12

/** The instances in the chosen namespace, read once for each screen. @type {WeakMap<Screen, any[]>} */
const known = new WeakMap()

/** @param {any} found */
const isInNamespace = (found) => namespaceOf(found.instance) === namespace()

/** @param {Screen} screen @param {string} recipe */
export const chosenInstance = (screen, recipe) => screen.parameter('instance') || instanceOf(recipe)

/**
 * Returns links to the instances of a recipe, if there are several.
 * @param {Screen} screen
 * @param {string} recipe
 */
export async function instanceTabs(screen, recipe) {
  if (!known.has(screen)) known.set(screen, (await screen.read('/v1/recipes')).instances.filter(isInNamespace))
  const all = (known.get(screen) ?? []).filter((found) => found.recipe === recipe)
  const chosen = chosenInstance(screen, recipe)
  return (
    all.length > 1 &&
    tabs(all.map(({ instance }) => [name(instance), instanceLink(recipe, instance), instance === chosen]))
  )
}

/**
 * Reads a page of the names in an instance. Returns them, and what belongs above and below their list.
 * @param {Screen} screen
 * @param {string} recipe
 * @param {string} instance
 */
export async function listNames(screen, recipe, instance) {
  const prefix = screen.parameter('prefix')
  const after = screen.parameter('after')
  const { kinds } = await screen.read(route('recipes', instance), { prefix, after })
  /** @type {{keys: any[], more: boolean}} */
  const { keys, more } = kinds[0] ?? { keys: [], more: false }

  const to = (/** @type {string} */ typed) => instanceLink(recipe, instance, { prefix: typed })
  const isLong = keys.length >= FILTER_FROM || prefix !== '' || after !== ''
  const filter = isLong && search({ label: 'Beginning of the name', value: prefix, action: 'Filter', to })
  const bottom = nextPage(more && instanceLink(recipe, instance, { prefix, after: keys.at(-1)?.key }))
  return { keys, top: [await instanceTabs(screen, recipe), filter], bottom }
}

/** @param {any} state */
function semaphore(state) {
  return [
    card(
      `${count(state.used)} of ${count(state.limit)} permits are held`,
      clients(state.holders, 'holders', 'By no client.'),
    ),
    card('Waiting, in order', clients(state.waiters, 'waiters', 'No client waits.')),
  ]
}

/** @param {any} state */
function group({ members }) {
  const rows = members.first.map((/** @type {any} */ member) => [
    name(member.id),
    member.present ? badge('present', 'good') : badge('away', 'warn'),
    member.session ? sessionLink(member.session) : '–',
    readable((member.tags ?? []).join(', ')) || '–',
    data(member.meta),
  ])
  const shown = table(['Member', 'State', 'Session', 'Tags', 'Description'], rows, 'The group has no members.')
  return [card('', shown, rest(members.count, rows.length))]
}

/** @param {any} state */
function counter({ number, value, version }) {
  return [
    card(
      '',
      facts([
        ['Number', number ?? '–'],
        ['Shared value', data(value)],
        ['Its version', version],
      ]),
    ),
  ]
}

/** @param {any} state */
function barrier({ state }) {
  return [card('', facts(Object.entries(state).map(([part, value]) => [part.replace('_', ' '), data(value)])))]
}

/** @type {Record<string, (state: any) => Element[]>} */
const VIEWS = { semaphore, group, counter, barrier }

/** @param {Screen} screen @param {any} found @param {string} key */
async function showKey(screen, { instance, recipe }, key) {
  const { state } = await screen.read(route('recipes', instance, key))
  const words = `${recipe} ${recipe === 'counter' ? 'get' : 'show'}`
  screen.show(
    {
      title: key,
      crumbs: [
        ['Recipes', link('recipes')],
        [instance, instanceLink(recipe, instance)],
      ],
      command: command(words, [key], instanceOption(recipe, instance)),
    },
    VIEWS[recipe](state),
  )
}

/** @param {any} found */
const status = (found) =>
  inline(badge(found.status, found.status === 'active' ? 'good' : 'bad'), found.migrating && ' migrating')

/** @param {any} found */
function failures({ failures, last_failure: last, faults, last_fault: fault }) {
  const code = faults > 0 ? fault : last
  return inline(code && quiet(`${code} `), marked(Math.max(failures, faults), 'warn'))
}

/** @param {any} found */
const meanFuel = ({ runs, fuel }) => (runs > 0 ? compact(Math.round(fuel / runs)) : '–')

/** @param {any} found */
const mostFuel = ({ runs, most_fuel: most }) => (runs > 0 ? compact(most) : '–')

/** @param {Screen} screen @param {any} found */
async function showInstance(screen, found) {
  const { instance, recipe } = found
  const query = { kind: screen.parameter('kind'), after: screen.parameter('after') }
  const { kinds } = await screen.read(route('recipes', instance), query)
  const lists = kinds.map((/** @type {any} */ { kind, keys, more }) => {
    const rows = keys.map((/** @type {any} */ { key, count: clients }) => [
      el('a', { href: instanceLink(recipe, instance, { key }) }, name(key)),
      count(clients ?? 0),
    ])
    const next = nextPage(more && instanceLink(recipe, instance, { kind, after: keys.at(-1).key }))
    return card(`In use: ${kind}`, table(['Name', '#Clients'], rows, 'None.'), next)
  })

  const other = empty(
    'This recipe has no names to list. Its queries show its state:',
    command('query', [instance, 'METHOD']),
  )
  screen.show(
    { title: instance, crumbs: [['Recipes', link('recipes')]], command: command('recipe describe', [instance]) },
    card(
      '',
      facts([
        ['State', status(found)],
        ['Runs', count(found.runs)],
        ['Mean fuel', meanFuel(found)],
        ['Most fuel', mostFuel(found)],
        ['Failures', failures(found)],
      ]),
    ),
    lists.length > 0 ? lists : card('', other),
  )
}

/** @param {Screen} screen @param {any[]} instances @param {boolean} arePending */
function showAll(screen, instances, arePending) {
  const rows = instances
    .filter(isInNamespace)
    .map((found) => [
      el('a', { href: instanceLink(found.recipe, found.instance) }, name(found.instance)),
      status(found),
      found.recipe ? readable(`${found.recipe} ${found.version}`) : '–',
      count(found.parked),
      count(found.runs),
      meanFuel(found),
      mostFuel(found),
      failures(found),
    ])

  const about = 'A run can use 2M fuel. Runs, fuel and failures are counted since this node was started.'
  const none = empty('No recipe is installed. This creates one of your own:', 'quorate recipe new limiter --lang ts')
  const columns = ['Instance', 'State', 'Recipe', '#Waiting calls', '#Runs', '#Mean fuel', '#Most fuel', '#Failures']
  screen.show(
    { title: 'Recipes', about, command: command('recipe list') },
    arePending && el('p', {}, 'The standard recipes are being installed.'),
    card('', table(columns, rows, none)),
  )
}

/** @param {Screen} screen */
export function start(screen) {
  const instance = screen.parameter('instance')
  const key = screen.parameter('key')
  screen.every(3000, async () => {
    const { instances, standard_pending: arePending } = await screen.read('/v1/recipes')
    if (!instance) return showAll(screen, instances, arePending)

    const found = instances.find((/** @type {any} */ one) => one.instance === instance)
    if (!found) throw new Error(`There is no instance ${instance}.`)
    // Locks, queues and so on had such addresses in 0.1.0.
    if (SCREEN_OF.has(found.recipe)) {
      return go(instanceLink(found.recipe, instance, { key, after: screen.parameter('after') }), 'replaceState')
    }
    return key ? showKey(screen, found, key) : showInstance(screen, found)
  })
}
