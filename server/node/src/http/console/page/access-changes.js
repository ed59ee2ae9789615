// Creating and revoking tokens, grants, roles and issuers, and testing a permission.
import { change, read } from './api.js'
import { ask, confirmChange, inform } from './dialogs.js'
import { el } from './dom.js'
import { commandLine } from './parts.js'
import { command } from './text.js'

/** @typedef {{permission: string, path: string}} Grant */

const IDENTITY = {
  name: 'identity',
  label: 'Identity',
  hint: 'Such as token:NAME, role:NAME, jwt:ISSUER:*, x509:SUBJECT or ip:10.0.0.0/8.',
}

const GRANTS = {
  name: 'grants',
  label: 'Grants',
  rows: 3,
  hint: 'One in each line, such as read:/shop or queue:mails.',
}

/** @param {string} action @param {object} order */
const send = (action, order) => change('/v1/access/change', { action, ...order })

/** @param {string} text */
const lines = (text) =>
  text
    .split('\n')
    .map((line) => line.trim())
    .filter(Boolean)

/**
 * Whether a grant is for less than all. Not all keys begin with a slash.
 * @param {Grant} grant
 */
const isLimited = ({ permission, path }) => Boolean(path) && (path !== '/' || permission.endsWith('-keys'))

/** @param {Grant} grant */
export const grantText = (grant) => (isLimited(grant) ? `${grant.permission}:${grant.path}` : grant.permission)

/** @param {string} identity @param {Grant} grant */
const grantArguments = (identity, grant) => [identity, grant.permission, ...(isLimited(grant) ? [grant.path] : [])]

/** @param {string[]} permissions */
const grantFields = (permissions) => [
  IDENTITY,
  { name: 'permission', label: 'Permission', options: permissions },
  { name: 'path', label: 'Path or name', optional: true, hint: 'Leave it empty for all.' },
]

/**
 * Asks before something is taken away.
 * @param {{title: string, about: string, command: string, action: string, done: string}} texts
 * @param {string} action
 * @param {object} order
 */
function remove({ done, ...texts }, action, order) {
  confirmChange({ ...texts, isDangerous: true, change: () => send(action, order).then(() => done) })
}

export function createToken() {
  const attributes = { type: 'number', min: 1, max: 36_500 }
  confirmChange({
    title: 'New token',
    fields: [
      { name: 'name', label: 'Name' },
      { ...GRANTS, optional: true },
      {
        name: 'days',
        label: 'Valid for days',
        value: '90',
        optional: true,
        hint: 'Leave it empty for no end.',
        attributes,
      },
      { name: 'note', label: 'Note', optional: true },
    ],
    command: ({ name, grants, days, note }) =>
      command('token create', [name || 'NAME'], {
        grant: lines(grants),
        expires: days ? `${days}d` : undefined,
        note: note || undefined,
      }),
    action: 'Create',
    change: async ({ name, grants, days, note }) => {
      const { secret } = await send('create-token', {
        name,
        grants: lines(grants),
        days: days ? Number(days) : null,
        note,
      })
      inform(`The token ${name}`, el('p', {}, 'Copy it now. It can’t be shown again.'), commandLine(secret))
      return `The token ${name} is created.`
    },
  })
}

/** @param {string} name */
export function revokeToken(name) {
  const texts = {
    title: `Revoke the token ${name}?`,
    about: 'It stops working at once, on open connections too.',
    command: command('token revoke', [name]),
    action: 'Revoke',
    done: `The token ${name} is revoked.`,
  }
  remove(texts, 'revoke-token', { name })
}

/** @param {string[]} permissions */
export function grant(permissions) {
  confirmChange({
    title: 'New grant',
    fields: grantFields(permissions),
    command: ({ identity, permission, path }) =>
      command('access grant', grantArguments(identity || 'IDENTITY', { permission, path })),
    action: 'Grant',
    change: async ({ identity, permission, path }) => {
      const grant = grantText({ permission, path })
      await send('grant', { identity, grant })
      return `${identity} has ${grant}.`
    },
  })
}

/** @param {string} identity @param {Grant} held */
export function revoke(identity, held) {
  const grant = grantText(held)
  const texts = {
    title: `Revoke ${grant} from ${identity}?`,
    about: 'This applies at once, on open connections too.',
    command: command('access revoke', grantArguments(identity, held)),
    action: 'Revoke',
    done: `${identity} no longer has ${grant}.`,
  }
  remove(texts, 'revoke', { identity, grant })
}

export function createRole() {
  confirmChange({
    title: 'New role',
    fields: [{ name: 'name', label: 'Name' }, GRANTS],
    command: ({ name, grants }) => command('role create', [name || 'NAME', ...lines(grants)]),
    action: 'Create',
    change: async ({ name, grants }) => {
      await send('create-role', { name, grants: lines(grants) })
      return `The role ${name} is created.`
    },
  })
}

/** @param {string} name */
export function removeRole(name) {
  const texts = {
    title: `Remove the role ${name}?`,
    about: 'The identities that have it lose its grants.',
    command: command('role rm', [name]),
    action: 'Remove',
    done: `The role ${name} is removed.`,
  }
  remove(texts, 'remove-role', { name })
}

/** @param {string} name */
export function giveRole(name) {
  confirmChange({
    title: `Give the role ${name}`,
    fields: [IDENTITY],
    command: ({ identity }) => command('role give', [name, identity || 'IDENTITY']),
    action: 'Give',
    change: async ({ identity }) => {
      await send('give-role', { name, identity })
      return `${identity} has the role ${name}.`
    },
  })
}

/** @param {string} name @param {string} identity */
export function takeRole(name, identity) {
  const texts = {
    title: `Take the role ${name} from ${identity}?`,
    about: 'It loses the role’s grants at once.',
    command: command('role take', [name, identity]),
    action: 'Take',
    done: `${identity} no longer has the role ${name}.`,
  }
  remove(texts, 'take-role', { name, identity })
}

/** @param {string} keys */
const isUrl = (keys) => /^https?:/.test(keys.trim())

export function addIssuer() {
  confirmChange({
    title: 'New issuer',
    about: 'The cluster accepts its JWTs. Its users are jwt:NAME:SUBJECT, and need grants.',
    fields: [
      { name: 'name', label: 'Name' },
      { name: 'issuer', label: 'Issuer', hint: 'The claim iss of its tokens.' },
      { name: 'audience', label: 'Audience', value: 'quorate', hint: 'The claim aud of its tokens.' },
      { name: 'keys', label: 'Public keys', rows: 4, hint: 'The URL of its JWKS, or the keys as PEM or JWKS.' },
    ],
    command: ({ name, issuer, audience, keys }) =>
      command('access issuer add', [name || 'NAME'], {
        issuer,
        audience,
        ...(isUrl(keys) ? { jwks: keys.trim() } : { key: 'public.pem' }),
      }),
    action: 'Add',
    change: async ({ keys, ...issuer }) => {
      if (keys.includes('PRIVATE KEY'))
        throw new Error('This is a private key. `openssl pkey -pubout` writes the public one.')
      await send('add-issuer', { ...issuer, ...(isUrl(keys) ? { url: keys.trim(), keys: '' } : { url: '', keys }) })
      return `The issuer ${issuer.name} is added.`
    },
  })
}

/** @param {string} name */
export function removeIssuer(name) {
  const texts = {
    title: `Remove the issuer ${name}?`,
    about: 'Its tokens stop working at once, and the grants of its users are removed.',
    command: command('access issuer rm', [name]),
    action: 'Remove',
    done: `The issuer ${name} is removed.`,
  }
  remove(texts, 'remove-issuer', { name })
}

/** @param {string[]} permissions */
export function testPermission(permissions) {
  ask({
    title: 'Test a permission',
    fields: grantFields(permissions),
    command: ({ identity, permission, path }) =>
      command('access test', grantArguments(identity || 'IDENTITY', { permission, path })),
    action: 'Test',
    submit: async ({ identity, permission, path }) => {
      const tested = await read('/v1/access/test', { identity, grant: grantText({ permission, path }) })
      if (tested.acl_refuses) return el('p', { class: 'health bad' }, 'Refused by the ACL of the znode.')
      if (tested.granted) return el('p', { class: 'health good' }, 'Allowed by a grant.')
      if (!tested.grants_required)
        return el('p', { class: 'health warn' }, 'Allowed without a grant, because the cluster is open.')
      return el('p', { class: 'health bad' }, 'Refused: no grant allows it.')
    },
  })
}
