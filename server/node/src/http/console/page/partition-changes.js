// What operators do with a group: dry runs and plans, draining, pinning, freezing, and setting offsets.
import { route } from './address.js'
import { change, read } from './api.js'
import { attempt, confirmChange, inform } from './dialogs.js'
import { el } from './dom.js'
import { name, rest, table } from './parts.js'
import { command, counted, instanceOption, readable } from './text.js'

/** @typedef {{instance: string, group: string}} Group */

/** @param {Group} of */
export const options = ({ instance }) => instanceOption('assignment', instance)

/** @param {Group} of @param {string} resource */
export const target = ({ group }, resource) => (resource === group ? group : `${group}/${resource}`)

/** @param {string[] | null} members */
export const memberList = (members) => (members?.length ? name(members.join(', ')) : '–')

/** @param {any} plan */
function planView({ moves, count, before, after, problems, more }) {
  const rows = moves.map((/** @type {any} */ move) => [
    name(`${move.resource} ${move.partition}`),
    memberList(move.from),
    memberList(move.to),
    move.because,
  ])
  const load = `The busiest member has ${before.imbalance}% of its fair share now, and ${after.imbalance}% afterwards.`
  const broken = (/** @type {any} */ { resource, rule, partitions }) =>
    el(
      'p',
      { class: 'warn' },
      readable(`${counted(partitions, 'partition')} of ${resource} can’t keep the rule “${rule}”.`),
    )

  return [
    el('p', {}, count > 0 ? `${counted(count, 'partition')} would change. ${load}` : 'Nothing would move.'),
    more && el('p', {}, 'More moves follow when these are done.'),
    ...problems.map(broken),
    count > 0 && el('div', { class: 'scroll', tabindex: 0 }, table(['Partition', 'From', 'To', 'Because'], rows, '')),
    rest(count, rows.length),
  ]
}

/**
 * Shows what the planner would do now, and offers to apply it.
 * @param {Group} of
 */
export function dryRun(of) {
  attempt('Dry run', async () => {
    const plan = await read(route('plans', of.group), { instance: of.instance })
    if (plan.count === 0) return inform('Dry run', ...planView(plan))

    confirmChange({
      title: 'Apply this plan?',
      about: planView(plan),
      command: command('part plan', [of.group], { ...options(of), apply: true }),
      action: 'Apply',
      isWide: true,
      change: async () => {
        const { applied, outdated, refused } = await change('/v1/part/apply', of)
        const skipped = Object.values(refused).reduce((all, some) => all + some, outdated)
        return `Applied ${counted(applied, 'change')}${skipped > 0 ? `; ${skipped} were outdated or refused` : ''}.`
      },
    })
  })
}

/** @param {Group} of @param {string} member */
export function drain(of, member) {
  attempt('Drain', async () => {
    const plan = await read(route('plans', of.group), { instance: of.instance, drain: member })
    confirmChange({
      title: `Drain ${member}?`,
      about: [el('p', {}, 'It hands over its partitions and gets no new ones.'), ...planView(plan)],
      command: command('part drain', [of.group, member], options(of)),
      action: 'Drain',
      isWide: true,
      change: async () => {
        await change('/v1/part/drain', { ...of, member, drained: true })
        return `${member} is being drained.`
      },
    })
  })
}

/** @param {Group} of @param {string} member */
export function undrain(of, member) {
  confirmChange({
    title: `Give partitions to ${member} again?`,
    about: 'The planner moves a fair share to it.',
    command: command('part drain', [of.group, member], { ...options(of), undo: true }),
    action: 'Undrain',
    change: async () => {
      await change('/v1/part/drain', { ...of, member, drained: false })
      return `${member} gets partitions again.`
    },
  })
}

/** @param {Group} of @param {boolean} frozen */
export function freeze(of, frozen) {
  confirmChange({
    title: `${frozen ? 'Freeze' : 'Unfreeze'} the group ${of.group}?`,
    about: frozen
      ? 'Nothing moves for the sake of balance any more. Partitions that lose their owner still get another one.'
      : 'Partitions move again until the group is balanced.',
    command: command('part freeze', [of.group], { ...options(of), undo: frozen ? undefined : true }),
    action: frozen ? 'Freeze' : 'Unfreeze',
    change: async () => {
      await change('/v1/part/freeze', { ...of, frozen })
      return `The group ${of.group} is ${frozen ? 'frozen' : 'balanced again'}.`
    },
  })
}

/** @param {Group} of @param {string} resource @param {number} partition @param {string[]} members */
export function pin(of, resource, partition, members) {
  confirmChange({
    title: `Pin partition ${partition}?`,
    about: 'This member leads it from now on, whatever the balance.',
    fields: [{ name: 'member', label: 'Member', options: members }],
    command: ({ member = '' }) => command('part pin', [target(of, resource), String(partition), member], options(of)),
    action: 'Pin',
    change: async ({ member }) => {
      await change('/v1/part/pin', { ...of, resource, partition, member })
      return `Partition ${partition} is pinned to ${member}.`
    },
  })
}

/** @param {Group} of @param {string} resource @param {number} partition */
export function unpin(of, resource, partition) {
  confirmChange({
    title: `Unpin partition ${partition}?`,
    about: 'The planner may move it again.',
    command: command('part pin', [target(of, resource), String(partition)], { ...options(of), remove: true }),
    action: 'Unpin',
    change: async () => {
      await change('/v1/part/pin', { ...of, resource, partition })
      return `Partition ${partition} is no longer pinned.`
    },
  })
}

/** @param {Group} of @param {string} resource */
export function resetOffsets(of, resource) {
  const digits = { inputmode: 'numeric', pattern: '[0-9]{1,20}' }
  confirmChange({
    title: `Reset the offsets of ${resource}?`,
    about: 'Owners start again from this offset. So they repeat work if it is lower, and skip work if it is higher.',
    fields: [
      { name: 'offset', label: 'Offset', value: '0', attributes: digits },
      {
        name: 'partition',
        label: 'Partition',
        optional: true,
        hint: 'Leave it empty for all partitions.',
        attributes: digits,
      },
    ],
    command: ({ offset, partition }) =>
      command('part offsets set', [target(of, resource), offset], {
        ...options(of),
        ...(partition ? { partition } : { all: true }),
      }),
    action: 'Reset',
    isDangerous: true,
    change: async ({ offset, partition }) => {
      await change('/v1/part/offsets', { ...of, resource, offset, partition: partition ? Number(partition) : null })
      return partition ? `The offset of partition ${partition} is ${offset}.` : `All offsets are ${offset}.`
    },
  })
}
