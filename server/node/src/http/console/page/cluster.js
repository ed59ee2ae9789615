// The cluster: its health in one sentence, warnings, members, and this node's disk and certificates.
import { metrics, read } from './api.js'
import { el } from './dom.js'
import { badge, facts, name, section, table } from './parts.js'
import { bytes, command, count, counted, duration, readable } from './text.js'

/**
 * Returns the state of the cluster in one sentence, and whether it is good.
 * @param {any} status
 * @returns {[string, 'good' | 'warn' | 'bad']}
 */
function health(status) {
  const { members, healthy, fault_margin: margin } = status
  if (members.length === 0) return ['This node belongs to no cluster yet.', 'bad']
  if (!healthy) return ['The cluster can’t serve requests through this node.', 'bad']
  const answer = members.filter((/** @type {any} */ member) => member.reachable).length
  if (members.length === 1)
    return ['The cluster works. It has one node, so nothing is available while it is down.', 'good']
  const all = answer === members.length ? `all ${answer} nodes answer` : `${answer} of ${members.length} nodes answer`
  if (margin < 1) return [`The cluster works, but ${all}: the next failure stops writes.`, 'warn']
  return [
    `The cluster works: ${all}, and ${counted(margin, 'node')} may fail.`,
    answer === members.length ? 'good' : 'warn',
  ]
}

/**
 * Compares a member's digest with those of others at the same zxid.
 * @param {any} member
 * @param {any[]} members
 */
function digest(member, members) {
  if (!member.digest) return '–'
  const others = members.filter((other) => other !== member && other.digest && other.digest_zxid === member.digest_zxid)
  const short = el('code', { title: `${member.digest} at zxid ${member.digest_zxid}` }, member.digest.slice(0, 8))
  if (others.some((other) => other.digest !== member.digest)) return el('span', {}, short, ' ', badge('differs', 'bad'))
  return el('span', {}, short, others.length > 0 && el('span', { class: 'quiet' }, ' equal'))
}

/** @param {any} member */
function role(member) {
  if (!member.reachable) return badge('not reachable', 'bad')
  return badge(member.role, member.role === 'leader' ? 'good' : 'plain')
}

/** @param {import('./main.js').Screen} screen */
export function start(screen) {
  screen.every(2000, async () => {
    const [status, numbers] = await Promise.all([read('/v1/status', {}, screen.signal), metrics(screen.signal)])
    const number = (/** @type {string} */ metric) => numbers.get(metric)?.[0]?.value
    const [sentence, mood] = health(status)
    const warnings = status.warnings.map((/** @type {string} */ warning) => el('li', {}, readable(warning)))
    const members = status.members.map((/** @type {any} */ member) => [
      el('span', {}, member.name ? name(member.name) : `node ${member.id}`, member.id === status.node && ' (this one)'),
      role(member),
      name(member.client_address),
      member.reachable ? `${count(member.lag_entries)} entries` : '–',
      digest(member, status.members),
      member.disk_low ? badge('low', 'bad') : member.reachable ? 'enough' : '–',
      member.version || '–',
    ])

    const free = number('disk_free_bytes')
    const certificates = (numbers.get('cert_expiry_timestamp_seconds') ?? []).map(({ labels, value }) => {
      const left = value * 1000 - Date.now()
      const text = left > 0 ? `valid for ${duration(left)}` : 'expired'
      return [name(labels.listener), badge(text, left > 30 * 86_400_000 ? 'good' : 'bad')]
    })

    screen.show(
      'Cluster',
      command('cluster status'),
      el('p', { class: `health ${mood}`, role: 'status' }, sentence),
      warnings.length > 0 &&
        section(
          'Warnings',
          el('ul', { class: 'warnings' }, ...warnings),
          el('p', {}, 'More about them: ', el('code', {}, command('check'))),
        ),
      section(
        'Members',
        table(
          ['node', 'role', 'clients connect to', 'behind', 'digest', 'disk', 'version'],
          members,
          'There are none. `quorate cluster init` makes a cluster of the nodes of --join.',
        ),
      ),
      section(
        'Data',
        facts([
          ['znodes', count(status.znodes)],
          ['their data', bytes(status.data_bytes)],
          ['sessions', el('a', { href: '/console/sessions' }, count(status.sessions))],
          ['last zxid', status.applied_zxid],
          ['log and snapshots', number('db_size_bytes') === undefined ? '–' : bytes(number('db_size_bytes') ?? 0)],
          ['free on this disk', free === undefined ? '–' : bytes(free)],
        ]),
      ),
      section(
        'Certificates of this node',
        table(
          ['listener', 'expires'],
          certificates,
          'It has none: connections are not encrypted. docs/tls.md explains how to change that.',
        ),
      ),
    )
  })
}
