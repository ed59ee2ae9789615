// Data, for the keys of etcd's API: prefixes with their sizes, one key with its history, and the leases.
//
// The node writes `%` and bytes that aren't UTF-8 as in URLs. Addresses keep that form.
import { link } from './address.js'
import { metrics, sample } from './api.js'
import { el } from './dom.js'
import { createKey, deleteKey, editKey, isEditable, plain } from './key-changes.js'
import { badge, button, card, empty, facts, name, nextPage, quiet, search, table, tabs, tiles } from './parts.js'
import { bytes, command, count, counted, duration } from './text.js'
import { valueView } from './value.js'

/** @typedef {import('./screen.js').Screen} Screen */

/** The screen is read again after this time, in ms. */
const REFRESH = 5000

/** From this share of the quota on, the leader compacts by itself. */
const NEARLY_FULL = 0.8

/** @param {import('./address.js').Query} query */
const keysLink = (query = {}) => link('data', { view: 'keys', ...query })

/** @param {'znodes' | 'keys' | 'leases'} current */
export const dataTabs = (current) =>
  tabs([
    ['Znodes', link('data'), current === 'znodes'],
    ['etcd keys', keysLink(), current === 'keys'],
    ['etcd leases', link('data', { view: 'leases' }), current === 'leases'],
  ])

/** @param {string} key @param {string} prefix The beginning that is left out of the text. */
const keyLink = (key, prefix = '') => el('a', { href: keysLink({ key }) }, name(plain(key.slice(prefix.length) || key)))

/** @param {string | null} id */
const leaseLink = (id) => (id ? el('a', { href: link('data', { view: 'leases', from: id }) }, id) : '–')

/**
 * Returns the names and addresses of the prefixes above a key or a prefix.
 * @param {string} key
 * @returns {[string, string][]}
 */
function crumbs(key) {
  if (key === '') return []
  const parts = [...key.slice(0, -1).matchAll(/.[^/]*\//gs)].map(([part]) => part)
  /** @type {[string, string][]} */
  const above = parts.map((part, at) => [
    plain(part.replace(/^\/|\/$/g, '')),
    keysLink({ prefix: parts.slice(0, at + 1).join('') }),
  ])
  return [['etcd keys', keysLink()], ...above]
}

/** @param {any} listing @param {import('./api.js').Metrics | undefined} numbers */
function totals(listing, numbers) {
  const share = listing.bytes / listing.quota_bytes
  const watches = numbers && sample(numbers, 'etcd_watches')
  const lagging = numbers && sample(numbers, 'etcd_lagging_watches')
  return tiles(
    { label: 'Revision', value: listing.revision },
    { label: 'Size of the keys', value: bytes(listing.live_bytes) },
    {
      label: `With history, of ${bytes(listing.quota_bytes)}`,
      value: bytes(listing.bytes),
      mood: share >= 1 ? 'bad' : share >= NEARLY_FULL && 'warn',
    },
    { label: 'Watches on this node', value: watches === undefined ? '–' : count(watches) },
    { label: 'Lagging watches', value: lagging === undefined ? '–' : count(lagging), mood: Boolean(lagging) && 'warn' },
  )
}

/** @param {any} entry @param {string} prefix */
function entryRow(entry, prefix) {
  if (entry.prefix === undefined) return [keyLink(entry.key, prefix), '1', bytes(entry.bytes), entry.mod_revision]

  const text = name(plain(entry.prefix.slice(prefix.length)))
  const size = entry.bytes === null ? '–' : bytes(entry.bytes)
  return [el('a', { href: keysLink({ prefix: entry.prefix }) }, el('strong', {}, text)), count(entry.keys), size, '–']
}

/** @param {Screen} screen */
async function showPrefix(screen) {
  const prefix = screen.parameter('prefix')
  const [listing, numbers] = await Promise.all([
    screen.read('/v1/keys', { prefix, from: screen.parameter('from') }),
    // The metrics may need another permission than the keys.
    metrics(screen.signal).catch(() => undefined),
  ])

  const rows = listing.entries.map((/** @type {any} */ entry) => entryRow(entry, prefix))
  const none = empty('This creates a key:', command('key put', [`${plain(prefix) || '/'}app`, 'hello']))
  const to = (/** @type {string} */ typed) => keysLink({ prefix: typed.replaceAll('%', '%25') })
  screen.show(
    {
      title: plain(prefix) || 'Data',
      crumbs: crumbs(prefix),
      buttons: [button('New key', () => createKey(prefix), { kind: 'main' })],
      command: command('key list', prefix ? [plain(prefix)] : []),
    },
    dataTabs('keys'),
    listing.is_importing &&
      el('p', {}, badge('migration', 'warn'), ' Keys are being copied from etcd, and are read-only.'),
    !prefix && totals(listing, numbers),
    search({ label: 'Beginning of the keys', value: plain(prefix), action: 'Go', to }),
    card(
      counted(listing.keys, 'key'),
      table(['Key or prefix', '#Keys', '#Values', '#Revision'], rows, none),
      nextPage(listing.next && keysLink({ prefix, from: listing.next })),
    ),
  )
}

/** @param {any} shown */
function history({ key, history: versions, more, mod_revision }) {
  const rows = versions.map((/** @type {any} */ version) => {
    const revision = version.mod_revision
    const isShown = revision === mod_revision
    const what =
      version.version === 0 ? badge('deleted', 'bad') : version.version === 1 ? badge('created', 'good') : 'changed'
    const first = isShown ? el('strong', {}, revision) : el('a', { href: keysLink({ key, revision }) }, revision)
    return [first, what, version.version === 0 ? '–' : bytes(version.bytes)]
  })

  const end = more ? 'Older versions are not listed.' : 'Versions are kept until they are compacted.'
  return card('History', table(['Revision', 'Event', '#Value'], rows, ''), el('p', { class: 'quiet' }, end))
}

/** @param {Screen} screen @param {string} key */
async function showKey(screen, key) {
  const shown = await screen.read('/v1/key', { key, revision: screen.parameter('revision') })
  const isNewest = shown.mod_revision === shown.history[0].mod_revision
  const exists = shown.version > 0
  const above = crumbs(key)

  const value = exists
    ? valueView(shown.data, shown.encoding, `value-${shown.mod_revision}-${key}`)
    : el('p', { class: 'quiet' }, `The key was deleted at revision ${shown.mod_revision}.`)
  const details = facts([
    ['Version', count(shown.version)],
    ['Revision of the change', shown.mod_revision],
    ['Revision of the creation', shown.create_revision],
    ['Lease', leaseLink(shown.lease)],
  ])
  const changes = [
    button('Delete', () => deleteKey(shown, above.at(-1)?.[1] ?? keysLink()), { kind: 'danger' }),
    isEditable(shown) && button('Edit', () => editKey(shown), { kind: 'main' }),
  ]

  screen.show(
    {
      title: plain(key),
      crumbs: above,
      buttons: !isNewest ? [el('a', { href: keysLink({ key }) }, 'Show the newest version')] : exists ? changes : [],
      command: command('key get', [plain(key)], { revision: isNewest ? undefined : shown.mod_revision }),
    },
    el(
      'div',
      { class: 'columns' },
      el('div', { class: 'stack' }, card(isNewest ? 'Value' : `Value at revision ${shown.mod_revision}`, value)),
      el('div', { class: 'stack' }, exists && card('Details', details), history(shown)),
    ),
  )
}

/** @param {any} lease */
function leaseRow(lease) {
  const hidden = lease.keys - lease.first_keys.length
  const named = lease.first_keys.map((/** @type {string} */ key) => keyLink(key))
  const keys = el('span', { class: 'links' }, named, hidden > 0 && quiet(`and ${count(hidden)} more`))
  const remaining = lease.remaining_s === null ? 'ended' : duration(lease.remaining_s * 1000)
  return [lease.id, lease.keys > 0 ? keys : quiet('no keys'), remaining, duration(lease.ttl_s * 1000)]
}

/** @param {Screen} screen */
async function showLeases(screen) {
  const listing = await screen.read('/v1/leases', { from: screen.parameter('from') })
  const none = empty('No client has a lease. This grants one:', 'etcdctl lease grant 60')
  screen.show(
    { title: 'Data', command: command('key leases') },
    dataTabs('leases'),
    card(
      counted(listing.count, 'lease'),
      table(['Lease', 'Keys', '#Ends in', '#TTL'], listing.leases.map(leaseRow), none),
      nextPage(listing.next && link('data', { view: 'leases', from: listing.next })),
    ),
  )
}

/** @param {Screen} screen */
export function startKeys(screen) {
  const key = screen.parameter('key')
  const isLeases = screen.parameter('view') === 'leases'
  screen.every(REFRESH, () => (isLeases ? showLeases(screen) : key ? showKey(screen, key) : showPrefix(screen)))
}
