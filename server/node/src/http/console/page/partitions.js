// Partitions: the balance of a group by member and zone, moves under way, offsets, and why a partition is where it is.
import { instanceLink, route } from './address.js'
import { metrics, sample } from './api.js'
import { el } from './dom.js'
import {
  drain,
  dryRun,
  freeze,
  memberList,
  options,
  pin,
  resetOffsets,
  target,
  undrain,
  unpin,
} from './partition-changes.js'
import {
  badge,
  bar,
  button,
  card,
  empty,
  facts,
  inline,
  marked,
  name,
  nextPage,
  rest,
  search,
  table,
  tabs,
  tiles,
} from './parts.js'
import { chosenInstance, instanceTabs } from './recipes.js'
import { command, count, readable } from './text.js'

/** @typedef {import('./screen.js').Screen} Screen */
/** @typedef {import('./partition-changes.js').Group} Group */

/** Number of moves that are listed, and of offsets. */
const MOVES_SHOWN = 20
const OFFSETS_SHOWN = 8

/** @param {Group} of @param {import('./address.js').Query} query */
const link = ({ instance, group }, query = {}) => instanceLink('assignment', instance, { group, ...query })

/** @param {any} group */
function restriction({ maintenance, frozen }) {
  if (maintenance && maintenance !== 'off') return badge('in maintenance', 'warn')
  return frozen && badge('frozen', 'warn')
}

/** @param {Screen} screen @param {string} instance */
async function showGroups(screen, instance) {
  const [{ groups, count: all }, numbers] = await Promise.all([
    screen.read('/v1/partitions', { instance }),
    metrics(screen.signal),
  ])
  const rows = groups.map((/** @type {any} */ found) => {
    const { group } = found
    const number = (/** @type {string} */ metric) => sample(numbers, `part_${metric}`, { instance, group })
    const shown = (/** @type {string} */ metric) => number(metric)?.toLocaleString('en') ?? '–'
    return [
      inline(el('a', { href: link({ instance, group }) }, name(group)), ' ', restriction(found)),
      shown('members'),
      shown('partitions'),
      marked(number('unowned_partitions'), 'bad'),
      marked(number('moving_partitions'), 'warn'),
      shown('lag'),
    ]
  })

  const flags = options({ instance, group: '' })
  const none = empty(
    'There is no group. This creates one:',
    command('part create', ['orders'], { ...flags, partitions: '64' }),
  )
  screen.show(
    {
      title: 'Partitions',
      about: 'The members of a group share its partitions.',
      command: command('part ls', [], flags),
    },
    await instanceTabs(screen, 'assignment'),
    card(
      '',
      table(['Group', '#Members', '#Partitions', '#Without an owner', '#Moving', '#Lag'], rows, none),
      rest(all, rows.length),
    ),
  )
}

/**
 * Draws a bar for each member, zone by zone and all to the same scale.
 * @param {Group} of
 * @param {any[]} members
 */
function balance(of, members) {
  if (members.length === 0) {
    const join = `${command('part join', [of.group], { ...options(of), id: 'w1' })} -- cat`
    return card('Balance', empty('The group has no member. This one prints its orders:', join))
  }

  const most = Math.max(...members.map((member) => member.replicas))
  const hasFollowers = members.some((member) => member.replicas > member.leads)
  const row = (/** @type {any} */ { id, state, leads, replicas }) =>
    el(
      'div',
      { class: 'member' },
      inline(name(id), ' ', state !== 'present' && badge(state, 'warn')),
      bar([leads, replicas - leads], most),
      el('span', { class: 'quiet' }, `leads ${count(leads)}`, hasFollowers && `, follows ${count(replicas - leads)}`),
      state.startsWith('drained')
        ? button('Undrain', () => undrain(of, id), { about: id })
        : button('Drain', () => drain(of, id), { about: id }),
    )

  const zones = [...new Set(members.map((member) => member.zone ?? ''))].sort()
  const rows = zones.flatMap((zone) => {
    const inside = members.filter((member) => (member.zone ?? '') === zone)
    inside.sort((left, right) => left.id.localeCompare(right.id, 'en', { numeric: true }))
    const heading = zones.some(Boolean) && el('h3', {}, zone ? `Zone ${readable(zone)}` : 'Without a zone')
    return [heading, ...inside.map(row)]
  })
  return card('Balance', el('div', { class: 'balance' }, ...rows))
}

/** @param {Group} of @param {any[]} unsettled @param {number} all */
function moves(of, unsettled, all) {
  const rows = unsettled
    .slice(0, MOVES_SHOWN)
    .map(({ resource, partition, members, moves_to: to }) => [
      el('a', { href: link(of, { resource, partition }) }, `Partition ${partition}`),
      members.length > 0 ? memberList(members) : badge('no owner', 'bad'),
      memberList(to),
    ])
  return (
    rows.length > 0 && card('Moves under way', table(['Partition', 'From', 'To'], rows, ''), rest(all, rows.length))
  )
}

/**
 * Shows each partition as a small link, in the colour of its condition.
 * @param {Group} of
 * @param {any} resource
 * @param {any} page
 */
function map(of, { resource, pins }, { partitions, more }) {
  const pinned = new Map(pins)
  const cell = (/** @type {any} */ { partition, leader, members, moves_to: to }) => {
    const mood = leader === null ? 'bad' : to ? 'warn' : pinned.has(partition) ? 'pinned' : ''
    const words = [
      leader === null ? 'no owner' : `on ${members.join(', ')}`,
      to && `moves to ${to.join(', ')}`,
      pinned.has(partition) && 'pinned',
    ]
    const title = readable(words.filter(Boolean).join('; '))
    return el('a', { href: link(of, { resource, partition }), class: mood, title, tabindex: -1 }, partition)
  }

  const to = (/** @type {string} */ partition) => link(of, { resource, partition })
  return card(
    'Why is a partition where it is?',
    search({ label: 'Number of a partition', action: 'Explain', to }),
    el('div', { class: 'cells' }, ...partitions.map(cell)),
    nextPage(more && link(of, { resource, after: partitions.at(-1).partition })),
  )
}

/** @param {Group} of @param {string} resource @param {any} found */
function offsets(of, resource, { offsets: all, count: known }) {
  const rows = all
    .slice(0, OFFSETS_SHOWN)
    .map((/** @type {any} */ { partition, offset, end, lag }) => [
      el('a', { href: link(of, { resource, partition }) }, `Partition ${partition}`),
      offset ?? '–',
      end ?? '–',
      lag === null ? '–' : count(lag),
    ])
  return card(
    ['Largest lags', button('Reset offsets', () => resetOffsets(of, resource), { kind: 'danger' })],
    table(['Partition', '#Offset', '#End', '#Lag'], rows, 'No member has committed an offset.'),
    rest(known, rows.length),
  )
}

/** @param {Screen} screen @param {Group} of @param {any} resource */
async function resourceView(screen, of, resource) {
  const { instance, group } = of
  const path = route('partitions', group, resource.resource)
  const [page, unsettled, progress] = await Promise.all([
    screen.read(path, { instance, after: screen.parameter('after') }),
    screen.read(path, { instance, unsettled: true }),
    screen.read(route('offsets', group, resource.resource), { instance }),
  ])

  const numbers = tiles(
    { label: 'Partitions', value: count(resource.partitions) },
    { label: 'Without an owner', value: count(resource.unowned), mood: resource.unowned > 0 && 'bad' },
    { label: 'Moving', value: count(resource.moving), mood: resource.moving > 0 && 'warn' },
    { label: 'Pinned', value: count(resource.pins.length) },
    { label: 'Lag', value: count(progress.lag) },
  )
  const details = el('div', { class: 'columns' }, map(of, resource, page), offsets(of, resource.resource, progress))
  return [numbers, moves(of, unsettled.partitions, resource.unowned + resource.moving), details]
}

/** @param {Screen} screen @param {Group} of */
async function showGroup(screen, of) {
  const found = await screen.read(route('partitions', of.group), { instance: of.instance })
  /** @type {any[]} */
  const resources = found.resources
  const chosen = resources.find(({ resource }) => resource === screen.parameter('resource')) ?? resources[0]
  const [numbers, ...details] = chosen ? await resourceView(screen, of, chosen) : []
  const links = tabs(resources.map((one) => [name(one.resource), link(of, { resource: one.resource }), one === chosen]))

  screen.show(
    {
      title: of.group,
      crumbs: [['Partitions', link({ ...of, group: '' })]],
      buttons: [
        restriction({ ...found, frozen: found.frozen || chosen?.frozen }),
        button(found.frozen ? 'Unfreeze' : 'Freeze', () => freeze(of, !found.frozen)),
        button('Dry run', () => dryRun(of), { kind: 'main' }),
      ],
      command: command('part ls', [chosen ? target(of, chosen.resource) : of.group], options(of)),
    },
    resources.length > 1 && links,
    numbers,
    balance(of, found.members),
    details,
  )
}

/** @param {Screen} screen @param {Group} of @param {string} resource @param {string} typed */
async function showWhy(screen, of, resource, typed) {
  const { instance, group } = of
  const [why, { members, resources }] = await Promise.all([
    screen.read(route('partitions', group, resource, typed), { instance }),
    screen.read(route('partitions', group), { instance }),
  ])
  const { partition } = why
  const pinned = new Map(resources.find((/** @type {any} */ one) => one.resource === resource)?.pins).get(partition)
  const ids = members.map((/** @type {any} */ member) => member.id)

  const owners = why.members.map((/** @type {any} */ { member, state, because, replicas }) => [
    member ? name(member) : 'none',
    readable(state),
    readable(because),
    count(replicas),
  ])
  const others = why.others.map((/** @type {any} */ other) => [
    name(other.other_member),
    readable(other.not_because),
    count(other.replicas),
  ])

  screen.show(
    {
      title: `Partition ${partition} of ${resource}`,
      crumbs: [
        ['Partitions', link({ ...of, group: '' })],
        [group, link(of, { resource })],
      ],
      buttons: [
        pinned && button('Unpin', () => unpin(of, resource, partition)),
        ids.length > 0 && button('Pin', () => pin(of, resource, partition, ids)),
      ],
      command: command('part why', [target(of, resource), typed], options(of)),
    },
    card(
      '',
      facts([
        ['Owner', why.leader ? name(why.leader) : badge('none', 'bad')],
        ['Condition', readable(why.condition)],
        ['Pinned to', pinned ? name(pinned) : '–'],
        ['Epoch', why.epoch],
        ['Held back', why.held_back ?? 'no'],
      ]),
    ),
    card('Why it is there', table(['Member', 'Role', 'Because', '#Its replicas'], owners, 'No member has it.')),
    card(
      'Why it is not somewhere else',
      table(['Member', 'Because', '#Its replicas'], others, 'There are no other members.'),
    ),
  )
}

/** @param {Screen} screen */
export function start(screen) {
  const of = { instance: chosenInstance(screen, 'assignment'), group: screen.parameter('group') }
  const partition = screen.parameter('partition')
  screen.every(3000, () => {
    if (!of.group) return showGroups(screen, of.instance)
    return partition ? showWhy(screen, of, screen.parameter('resource'), partition) : showGroup(screen, of)
  })
}
