// Access: tokens, grants, roles and issuers, and this node's audit log.
import * as changes from './access-changes.js'
import { link } from './address.js'
import { now } from './api.js'
import { el } from './dom.js'
import {
  actions,
  badge,
  button,
  card,
  commandLine,
  data,
  empty,
  inline,
  name,
  quiet,
  rest,
  search,
  since,
  table,
  tabs,
} from './parts.js'
import { age, command, readable } from './text.js'

/** @typedef {import('./dom.js').Child} Child */
/** @typedef {{rows: Child[][], columns: string[], none: Child, create?: Child, words: string}} View */

/** Number of rows that are shown, and of those from which a list gets a filter. */
const SHOWN = 200
const FILTER_FROM = 12

/** Each reading is an entry of the audit log, so the screen reads again only after this time, in ms, or after a change. */
const KEPT_MS = 300_000

const ROLE = 'role:'

/** @param {import('./access-changes.js').Grant[]} grants */
function grantList(grants) {
  const codes = grants.map((grant) => el('code', {}, readable(changes.grantText(grant))))
  return codes.length > 0 ? el('span', { class: 'links' }, codes) : '–'
}

/** @param {number | null} ms */
function expiry(ms) {
  if (ms === null) return 'never'
  return ms > now() ? `in ${age(ms - now())}` : badge('expired', 'bad')
}

/** @param {any} all @returns {View} */
function tokens(all) {
  const rows = all.tokens.map((/** @type {any} */ token) => [
    inline(name(token.name), token.note && el('small', { class: 'below' }, name(token.note))),
    grantList(token.grants),
    expiry(token.expires_ms),
    button('Revoke', () => changes.revokeToken(token.name), { about: token.name, kind: 'danger' }),
  ])
  const none = empty('There is no token. This creates one:', command('token create', ['app'], { grant: 'read:/app' }))
  const create = button('New token', changes.createToken, { kind: 'main' })
  return { rows, columns: ['Token', 'Grants', 'Expires', ''], none, create, words: 'token ls' }
}

/** @param {any} all @returns {View} */
function grants(all) {
  const rows = all.holders.flatMap((/** @type {any} */ { identity, grants }) =>
    grants.map((/** @type {any} */ grant) => [
      name(identity),
      grant.permission,
      grant.path && grant.path !== '/' ? data(grant.path) : quiet('all'),
      button('Revoke', () => changes.revoke(identity, grant), {
        about: `${changes.grantText(grant)} from ${identity}`,
        kind: 'danger',
      }),
    ]),
  )
  const none = empty('There is no grant. This gives one:', command('access grant', ['ip:10.0.0.0/8', 'read', '/app']))
  const create = button('New grant', () => changes.grant(all.permissions), { kind: 'main' })
  return { rows, columns: ['Identity', 'Permission', 'For', ''], none, create, words: 'access ls' }
}

/** @param {any} all @returns {View} */
function roles(all) {
  /** @type {any[]} */
  const holders = all.holders
  const row = (/** @type {any} */ { identity, grants }) => {
    const role = identity.slice(ROLE.length)
    const member = (/** @type {any} */ { identity }) =>
      inline(
        name(identity),
        ' ',
        button('Take', () => changes.takeRole(role, identity), { about: `${role} from ${identity}` }),
      )
    const members = holders.filter((holder) => holder.roles.includes(role)).map(member)
    return [
      name(role),
      grantList(grants),
      members.length > 0 ? el('span', { class: 'links' }, members) : quiet('no identity'),
      actions(
        button('Give', () => changes.giveRole(role), { about: role }),
        button('Remove', () => changes.removeRole(role), { about: role, kind: 'danger' }),
      ),
    ]
  }

  const rows = holders.filter(({ identity }) => identity.startsWith(ROLE)).map(row)
  const none = empty('There is no role. This creates one:', command('role create', ['readers', 'read:/app']))
  const create = button('New role', changes.createRole, { kind: 'main' })
  return { rows, columns: ['Role', 'Grants', 'Given to', ''], none, create, words: 'role ls' }
}

/** @param {any} all @returns {View} */
function issuers(all) {
  const rows = all.issuers.map((/** @type {any} */ found) => [
    name(found.name),
    name(found.issuer),
    name(found.audience),
    found.url ? name(found.url) : 'stored',
    button('Remove', () => changes.removeIssuer(found.name), { about: found.name, kind: 'danger' }),
  ])
  const add = command('access issuer add', ['shop'], { key: 'public.pem', issuer: 'ISSUER', audience: 'quorate' })
  const none = empty('No identity provider is accepted. This accepts the JWTs of one:', add)
  const create = button('New issuer', changes.addIssuer, { kind: 'main' })
  return { rows, columns: ['Name', 'Issuer', 'Audience', 'Keys', ''], none, create, words: 'access issuer ls' }
}

/** @param {any} all @returns {View} */
function audit({ entries }) {
  const rows = entries
    .toReversed()
    .map((/** @type {any} */ { time, event, identities = [], action, path, result }) => [
      inline(name(action ?? event), ' ', path && data(path)),
      identities.length > 0 ? name(identities.join(', ')) : '–',
      event === 'denied' || event === 'auth_failed' ? badge(result, 'bad') : readable(result ?? '–'),
      since(Date.parse(time), ' ago'),
    ])
  const none = 'This node has logged no refused request and no administration.'
  return { rows, columns: ['Action', 'By', 'Result', '#When'], none, words: 'audit tail' }
}

/** The title and the content of each view. @type {Map<string, [string, (all: any) => View]>} */
const VIEWS = new Map([
  ['tokens', ['Tokens', tokens]],
  ['grants', ['Grants', grants]],
  ['roles', ['Roles', roles]],
  ['issuers', ['Issuers', issuers]],
  ['audit', ['Audit log', audit]],
])

function openCluster() {
  const text = 'The cluster is open: reading, writing and calling recipes need no grant. This changes that:'
  return el('div', { class: 'note' }, el('p', {}, text), commandLine(command('access mode', ['granted'])))
}

/** @param {Child[]} cells @param {string} text */
function mentions(cells, text) {
  return cells.some((cell) => (cell instanceof Node ? cell.textContent : String(cell))?.includes(text))
}

/** @param {import('./screen.js').Screen} screen */
export function start(screen) {
  const view = VIEWS.has(screen.parameter('view')) ? screen.parameter('view') : 'tokens'
  const filter = screen.parameter('filter')
  const [, content] = VIEWS.get(view) ?? ['', tokens]

  /** @type {{all: any, until: number} | undefined} */
  let kept
  addEventListener('changed', () => (kept = undefined), { signal: screen.signal })

  screen.every(5000, async () => {
    // Shows whether the node still answers.
    await screen.read('/v1/whoami')
    if (!kept || kept.until < now()) {
      kept = { all: await screen.read(view === 'audit' ? '/v1/audit' : '/v1/access'), until: now() + KEPT_MS }
    }

    const { all } = kept
    const { rows, columns, none, create, words } = content(all)
    const matching = rows.filter((cells) => mentions(cells, filter))
    const to = (/** @type {string} */ typed) => link('access', { view, filter: typed })

    screen.show(
      {
        title: 'Access',
        about: view === 'audit' ? 'Refused requests and administration on this node.' : 'Who may do what.',
        buttons: [create && button('Test a permission', () => changes.testPermission(all.permissions)), create],
        command: command(words),
      },
      tabs([...VIEWS].map(([id, [title]]) => [title, link('access', { view: id }), id === view])),
      rows.length >= FILTER_FROM && search({ label: 'Text in a row', value: filter, action: 'Filter', to }),
      card(
        '',
        table(columns, matching.slice(0, SHOWN), filter ? 'Nothing matches.' : none),
        rest(matching.length, SHOWN),
      ),
      all.grants_required === false && openCluster(),
    )
  })
}
