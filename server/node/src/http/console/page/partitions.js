// The partition map: which member leads which partition, zone by zone, moves under way, and why a partition is where it
// is.
import { address, read } from './api.js'
import { el } from './dom.js'
import { go } from './main.js'
import { badge, facts, name, section, table } from './parts.js'
import { command, count, readable } from './text.js'

/** @param {import('./main.js').Screen} screen @param {Record<string, string | number>} more */
const link = (screen, more) => address('/console/partitions', { instance: screen.parameter('instance'), ...more })

/** @param {import('./main.js').Screen} screen */
const options = (screen) => ({ instance: screen.parameter('instance') || undefined })

/** @param {string} group @param {string} resource */
const target = (group, resource) => (resource === group ? group : `${group}/${resource}`)

/** @param {import('./main.js').Screen} screen */
async function showGroups(screen) {
  const { groups, count: all } = await read('/v1/partitions', options(screen), screen.signal)
  const rows = groups.map((/** @type {any} */ { group, resources, maintenance, frozen }) => [
    el('a', { href: link(screen, { group }) }, name(group)),
    resources.map(readable).join(', '),
    maintenance && maintenance !== 'off' ? badge('maintenance', 'warn') : frozen ? badge('frozen', 'warn') : 'balanced',
  ])
  screen.show(
    'Partitions',
    command('part ls', [], options(screen)),
    table(
      ['group', 'resources', 'state'],
      rows,
      'There is no group. `quorate part create orders --partitions 64` creates one.',
    ),
    all > groups.length && el('p', {}, `${count(all - groups.length)} more groups are not shown.`),
  )
}

/**
 * A partition as a small link. A dashed frame means that it is moving.
 * @param {import('./main.js').Screen} screen
 * @param {string} group
 * @param {any} found
 */
function cell(screen, group, { resource, partition, members, moves_to: to }) {
  const title = `${members.length > 0 ? `on ${members.join(', ')}` : 'on no member'}${to ? `, moves to ${to.join(', ')}` : ''}`
  const href = link(screen, { group, resource, partition })
  return el('a', { href, class: to ? 'cell moving' : 'cell', title: readable(title), tabindex: -1 }, partition)
}

/**
 * @param {import('./main.js').Screen} screen
 * @param {string} group
 * @param {any[]} members
 * @param {any[]} partitions
 */
function map(screen, group, members, partitions) {
  const zones = new Map()
  for (const member of members) {
    const zone = member.zone ?? ''
    zones.set(zone, [...(zones.get(zone) ?? []), member])
  }
  const led = (/** @type {string | null} */ id) => {
    const cells = partitions.filter((found) => found.leader === id).map((found) => cell(screen, group, found))
    return el('span', { class: 'cells' }, ...cells)
  }
  const row = (/** @type {any} */ member) => [
    name(member.id),
    badge(member.state, member.state === 'present' ? 'good' : 'warn'),
    `${count(member.leads)} led, ${count(member.replicas)} in all`,
    led(member.id),
  ]
  const byZone = [...zones]
    .sort()
    .map(([zone, all]) =>
      section(
        zone ? `Zone ${readable(zone)}` : 'Members without a zone',
        table(['member', 'state', 'partitions', 'leads'], all.map(row), ''),
      ),
    )
  const unowned = partitions.some((found) => found.leader === null) && section('Without an owner', led(null))
  return [unowned, ...byZone]
}

/** @param {import('./main.js').Screen} screen @param {string} group @param {string} resource */
function search(screen, group, resource) {
  const name = 'Number of a partition'
  const input = el('input', { type: 'number', min: 0, required: true, placeholder: name, 'aria-label': name })
  const onsubmit = (/** @type {Event} */ event) => {
    event.preventDefault()
    go(link(screen, { group, resource, partition: input.value }))
  }
  return el(
    'form',
    { class: 'search', id: `why-${resource}`, onsubmit },
    input,
    el('button', { type: 'submit' }, 'Why is it there?'),
  )
}

/** @param {import('./main.js').Screen} screen @param {string} group */
async function showGroup(screen, group) {
  const path = `/v1/partitions/${encodeURIComponent(group)}`
  const { members, resources } = await read(path, options(screen), screen.signal)
  const chosen = screen.parameter('resource') || resources[0]?.resource || ''
  const query = { ...options(screen), after: screen.parameter('after') }
  const page = chosen ? await read(`${path}/${encodeURIComponent(chosen)}`, query, screen.signal) : { partitions: [] }
  const rows = resources.map((/** @type {any} */ { resource, partitions, unowned, moving }) => [
    el('a', { href: link(screen, { group, resource }), 'aria-current': resource === chosen && 'true' }, name(resource)),
    count(partitions),
    unowned ? badge(count(unowned), 'bad') : '0',
    moving ? badge(count(moving), 'warn') : '0',
  ])
  const next = page.more && link(screen, { group, resource: chosen, after: page.partitions.at(-1).partition })
  screen.show(
    group,
    command('part ls', [chosen ? target(group, chosen) : group], options(screen)),
    el('p', { class: 'crumbs' }, el('a', { href: link(screen, {}) }, 'groups')),
    table(['resource', 'partitions', 'without an owner', 'moving'], rows, 'The group has no resource.'),
    chosen && search(screen, group, chosen),
    ...map(screen, group, members, page.partitions),
    next && el('p', {}, el('a', { href: next }, 'Next page')),
  )
}

/** @param {import('./main.js').Screen} screen @param {string} group @param {string} resource @param {string} partition */
async function showWhy(screen, group, resource, partition) {
  const path = [group, resource, partition].map(encodeURIComponent).join('/')
  const why = await read(`/v1/partitions/${path}`, options(screen), screen.signal)
  const owners = why.members.map((/** @type {any} */ owner) => [
    owner.state,
    owner.member ? name(owner.member) : 'none',
    owner.because,
    count(owner.replicas),
  ])
  const others = why.others.map((/** @type {any} */ other) => [
    name(other.other_member),
    other.not_because,
    count(other.replicas),
  ])

  screen.show(
    `Partition ${partition} of ${resource}`,
    command('part why', [target(group, resource), partition], options(screen)),
    el('p', { class: 'crumbs' }, el('a', { href: link(screen, { group, resource }) }, name(group))),
    facts([
      ['owner', why.leader ? name(why.leader) : badge('none', 'bad')],
      ['condition', readable(why.condition)],
      ['epoch', why.epoch],
      ['held back', why.held_back ?? 'no'],
    ]),
    section(
      'Why it is there',
      table(['state', 'member', 'because', 'replicas of the member'], owners, 'No member has it.'),
    ),
    section(
      'Why it is not somewhere else',
      table(['member', 'because', 'replicas of the member'], others, 'There are no other members.'),
    ),
  )
}

/** @param {import('./main.js').Screen} screen */
export function start(screen) {
  const [group, resource, partition] = ['group', 'resource', 'partition'].map((part) => screen.parameter(part))
  screen.every(3000, () => {
    if (!group) return showGroups(screen)
    return partition ? showWhy(screen, group, resource, partition) : showGroup(screen, group)
  })
}
