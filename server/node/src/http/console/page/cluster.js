// The cluster: its health in one sentence, warnings, members, and this node's disk and certificates.
import { metrics, now, sample } from './api.js'
import { certificateMood } from './attention.js'
import { el } from './dom.js'
import { healthBanner } from './overview.js'
import { badge, card, empty, facts, inline, name, quiet, table } from './parts.js'
import { readStatus } from './screen.js'
import { age, bytes, command, count, readable } from './text.js'

/**
 * Compares a member's digest with those of others at the same zxid.
 * @param {any} member
 * @param {any[]} members
 */
function digest(member, members) {
  if (!member.digest) return '–'
  const others = members.filter((other) => other !== member && other.digest && other.digest_zxid === member.digest_zxid)
  const short = el('code', { title: `${member.digest} at zxid ${member.digest_zxid}` }, member.digest.slice(0, 8))
  if (others.some((other) => other.digest !== member.digest)) return inline(short, ' ', badge('differs', 'bad'))
  return inline(short, others.length > 0 && quiet(' equal'))
}

/** @param {any} status */
function members(status) {
  const rows = status.members.map((/** @type {any} */ member) => [
    inline(member.name ? name(member.name) : `node ${member.id}`, member.id === status.node && quiet(' (this one)')),
    member.reachable ? badge(member.role, member.role === 'leader' ? 'good' : 'plain') : badge('no answer', 'bad'),
    name(member.client_address),
    digest(member, status.members),
    member.disk_low ? badge('low', 'bad') : member.reachable ? 'enough' : '–',
    member.version || '–',
    member.reachable ? count(member.lag_entries) : '–',
  ])
  const columns = ['Node', 'Role', 'Address for clients', 'Digest', 'Disk space', 'Version', '#Entries behind']
  return table(
    columns,
    rows,
    empty('Make a cluster of the nodes that this one was started with:', 'quorate cluster init'),
  )
}

/** @param {import('./api.js').Metrics} numbers */
function certificates(numbers) {
  const rows = (numbers.get('cert_expiry_timestamp_seconds') ?? []).map(({ labels, value }) => {
    const left = value * 1000 - now()
    return [name(labels.listener), badge(left > 0 ? `for ${age(left)}` : 'expired', certificateMood(left))]
  })
  return table(['Listener', 'Valid'], rows, 'It has none, so connections are not encrypted. See docs/tls.md.')
}

/** @param {import('./screen.js').Screen} screen */
export function start(screen) {
  screen.every(2000, async () => {
    const [status, numbers] = await Promise.all([readStatus(screen.signal), metrics(screen.signal)])
    const warnings = status.warnings.map((/** @type {string} */ warning) => el('li', {}, readable(warning)))
    const size = (/** @type {string} */ metric) => {
      const value = sample(numbers, metric)
      return value === undefined ? '–' : bytes(value)
    }

    screen.show(
      { title: 'Cluster', command: command('cluster status') },
      healthBanner(status),
      warnings.length > 0 && card('Warnings', el('ul', {}, ...warnings)),
      card('Nodes', members(status)),
      card(
        'Storage',
        facts([
          ['Znodes', count(status.znodes)],
          ['Their data', bytes(status.data_bytes)],
          ['Log and snapshots', size('db_size_bytes')],
          ['Free on this disk', size('disk_free_bytes')],
          ['Last zxid', status.applied_zxid],
        ]),
      ),
      card('Certificates of this node', certificates(numbers)),
    )
  })
}
