// Every change that the console offers: how a user makes it, and how the command line shows that it has happened.
import { generateKeyPairSync } from 'node:crypto'
import { writeFileSync } from 'node:fs'
import path from 'node:path'
import { eventually } from './setup.mjs'

/** @typedef {Awaited<ReturnType<typeof import('./setup.mjs').startCluster>>} Cluster */

/**
 * @typedef {object} Action
 * @property {string} screen
 * @property {string | RegExp} button Opens the dialog.
 * @property {Record<string, string>} [inputs] Their labels, and what the user enters.
 * @property {string} [message] For flags, which are checked first and published with it.
 * @property {string} confirm The button that makes the change.
 * @property {string} shows A command of `quorate`.
 * @property {RegExp} [has] What its output has afterwards, and not before.
 * @property {RegExp} [lacks] What its output has before, and not afterwards.
 * @property {boolean} [needsFile] Whether the equivalent command reads a file of the user.
 */

const PUBLIC_KEY = generateKeyPairSync('ec', { namedCurve: 'P-256' }).publicKey.export({ type: 'spki', format: 'pem' })

/** Its number and its layout have to survive all changes. */
export const LIMIT_FLAG =
  '"limit":   {"state": "ENABLED", "variants": {"most": 9007199254740993}, "defaultVariant": "most"}'

const FLAGS = `{
  "flags": {
    ${LIMIT_FLAG},
    "checkout": {
      "state": "ENABLED",
      "variants": { "on": true, "off": false },
      "defaultVariant": "off",
      "targeting": { "if": [{ "==": [{ "var": "plan" }, "pro"] }, "on"] }
    }
  }
}
`

/**
 * Creates all that the actions change.
 * @param {Cluster} cluster
 */
export async function prepare({ run, begin, data }) {
  const shell = (/** @type {string} */ words) => run(...words.split(' '))
  const until = (/** @type {string} */ words, /** @type {RegExp} */ wanted) =>
    eventually(async () => {
      const output = await shell(words)
      if (!wanted.test(output)) throw new Error(`${words}: ${output}`)
    })

  await eventually(() => shell('settings set notes ann theme dark'))
  await shell('create /shop old')
  await shell('create --parents /old/a/b')
  await shell('key put /app/colour red')
  await shell('key put /app/obsolete yes')
  writeFileSync(path.join(data, 'flags.json'), FLAGS)
  await run('flags', 'set', 'shop', path.join(data, 'flags.json'))

  await shell('queue configure jobs --attempts 1')
  for (const item of ['first', 'second', 'third', 'fourth']) {
    await shell(`queue put jobs ${item}`)
    await shell('queue take jobs -- false').catch(() => {})
  }

  // The command copies its orders, which confirms them.
  await shell('part create orders --partitions 8')
  await shell('part create manual --partitions 2 --strategy external --step-in 1h')
  for (const id of ['w1', 'w2']) begin('part', 'join', 'orders', '--id', id, '--', 'cat')
  begin('part', 'join', 'manual', '--id', 'm1', '--', 'cat')
  begin('lock', 'run', 'nightly', '--', 'sleep', '600')
  begin('elect', 'run', 'boss', '--id', 'first', '--', 'sleep', '600')
  begin('create', '--ephemeral', '/alive')

  await until('part members orders', /w1.*w2|w2.*w1/s)
  await until('part members manual', /m1/)
  await until('lock show nightly', /holds/)
  await until('elect show boss', /first/)
  await until('ls /', /alive/)
}

/** @type {Record<string, Action>} */
const COORDINATION = {
  'break a lock': {
    screen: 'locks',
    button: 'Break nightly',
    confirm: 'Break',
    shows: 'lock show nightly',
    lacks: /holds\b.*\d/,
  },
  'depose a leader': {
    screen: 'elections',
    button: 'Depose boss',
    confirm: 'Depose',
    shows: 'elect show boss',
    lacks: /first/,
  },
  'revive a dead letter': {
    screen: 'queues?key=jobs',
    button: /^Revive \d/,
    confirm: 'Revive',
    shows: 'queue show jobs -o json',
    has: /"ready":\s*1/,
  },
  'delete a dead letter': {
    screen: 'queues?key=jobs',
    button: /^Delete \d/,
    confirm: 'Delete',
    shows: 'queue dead ls jobs',
    lacks: /second/,
  },
  'revive all dead letters': {
    screen: 'queues?key=jobs',
    button: 'Revive all',
    confirm: 'Revive',
    shows: 'queue show jobs -o json',
    has: /"ready":\s*3/,
  },
  'purge a queue': {
    screen: 'queues?key=jobs',
    button: 'Purge',
    confirm: 'Purge',
    shows: 'queue show jobs -o json',
    has: /"ready":\s*0/,
  },
  'apply a dry run': {
    screen: 'partitions?group=manual',
    button: 'Dry run',
    confirm: 'Apply',
    shows: 'part ls manual',
    has: /m1/,
  },
  'drain a member': {
    screen: 'partitions?group=orders',
    button: 'Drain w1',
    confirm: 'Drain',
    shows: 'part members orders',
    has: /drained/,
  },
  'undrain a member': {
    screen: 'partitions?group=orders',
    button: 'Undrain w1',
    confirm: 'Undrain',
    shows: 'part members orders',
    lacks: /drained/,
  },
  'pin a partition': {
    screen: 'partitions?group=orders&resource=orders&partition=3',
    button: 'Pin',
    inputs: { Member: 'w2' },
    confirm: 'Pin',
    shows: 'part why orders 3',
    has: /pinned/,
  },
  'unpin a partition': {
    screen: 'partitions?group=orders&resource=orders&partition=3',
    button: 'Unpin',
    confirm: 'Unpin',
    shows: 'part why orders 3',
    lacks: /pinned/,
  },
  'freeze a group': {
    screen: 'partitions?group=orders',
    button: 'Freeze',
    confirm: 'Freeze',
    shows: 'part describe orders -o json',
    has: /"frozen":\s*true/,
  },
  'reset offsets': {
    screen: 'partitions?group=orders',
    button: 'Reset offsets',
    inputs: { Offset: '4711' },
    confirm: 'Reset',
    shows: 'part offsets ls orders',
    has: /4711/,
  },
}

const FLAG = { screen: 'flags?set=shop&flag=checkout', confirm: 'Publish', needsFile: true }

/** @type {Record<string, Action>} */
const CONFIGURATION = {
  'set a percentage': {
    ...FLAG,
    button: 'Set percentage of rule 2',
    inputs: { 'Percent of users who get on': '25' },
    message: 'A quarter',
    shows: 'flags get shop',
    has: /"on", \{ "fractional": \[\["on", 25\], \["off", 75\]\] \}\]/,
  },
  'switch a flag': { ...FLAG, button: 'checkout', message: 'It is broken', shows: 'flags get shop', has: /DISABLED/ },
  'edit a flag': {
    ...FLAG,
    button: 'Edit',
    inputs: { Definition: '{"state": "ENABLED", "variants": {"blue": "b"}, "defaultVariant": "blue"}' },
    message: 'Colours',
    shows: 'flags eval shop checkout',
    has: /blue/,
  },
  'add a flag': {
    ...FLAG,
    screen: 'flags',
    button: 'New flag',
    inputs: { 'Name of the flag': 'search' },
    message: 'Prepare the search',
    shows: 'flags log shop',
    has: /Prepare the search/,
  },
  'roll back': {
    screen: 'flags?view=history',
    button: 'Roll back to version 2',
    message: 'Undo',
    confirm: 'Publish',
    shows: 'flags get shop',
    has: /fractional/,
  },
  'erase settings': {
    screen: 'settings?app=notes&user=ann',
    button: 'Erase',
    confirm: 'Erase',
    shows: 'settings ls notes',
    lacks: /^ann$/m,
  },
  'create a znode': {
    screen: 'data?path=/shop',
    button: 'New child',
    inputs: { Name: "it's new", Data: '-1' },
    confirm: 'Create',
    shows: 'ls /shop',
    has: /it's new/,
  },
  'change a znode': {
    screen: 'data?path=/shop',
    button: 'Edit',
    inputs: { Data: 'a $new value' },
    confirm: 'Set',
    shows: 'get /shop',
    has: /a \$new value/,
  },
  'delete a znode': {
    screen: 'data?path=/old/a/b',
    button: 'Delete',
    confirm: 'Delete',
    shows: 'ls /old/a',
    lacks: /^b/,
  },
  'delete a tree': {
    screen: 'data?path=/old',
    button: 'Delete',
    inputs: { 'Its name': 'old' },
    confirm: 'Delete',
    shows: 'ls /',
    lacks: /old/,
  },
  'create a key': {
    screen: 'data?view=keys&prefix=/app/',
    button: 'New key',
    inputs: { Key: "/app/it's 100%", Value: '-1' },
    confirm: 'Create',
    shows: 'key list /app/',
    has: /it's 100% /,
  },
  'change a key': {
    screen: 'data?view=keys&key=/app/colour',
    button: 'Edit',
    inputs: { Value: 'a $new value' },
    confirm: 'Set',
    shows: 'key get /app/colour',
    has: /a \$new value/,
  },
  'delete a key': {
    screen: 'data?view=keys&key=/app/obsolete',
    button: 'Delete',
    confirm: 'Delete',
    shows: 'key list /app/',
    lacks: /obsolete/,
  },
}

/** @type {Record<string, Action>} */
const ACCESS = {
  'create a token': {
    screen: 'access',
    button: 'New token',
    inputs: { Name: 'phone', Grants: 'read:/shop\nqueue:jobs' },
    confirm: 'Create',
    shows: 'token ls',
    has: /phone.*queue:jobs/,
  },
  'give a grant': {
    screen: 'access?view=grants',
    button: 'New grant',
    inputs: { Identity: 'token:phone', Permission: 'write', 'Path or name': '/carts' },
    confirm: 'Grant',
    shows: 'access ls',
    has: /\/carts/,
  },
  'revoke a grant': {
    screen: 'access?view=grants',
    button: 'Revoke write:/carts from token:phone',
    confirm: 'Revoke',
    shows: 'access ls',
    lacks: /\/carts/,
  },
  'create a role': {
    screen: 'access?view=roles',
    button: 'New role',
    inputs: { Name: 'support', Grants: 'settings:notes' },
    confirm: 'Create',
    shows: 'role ls',
    has: /support/,
  },
  'give a role': {
    screen: 'access?view=roles',
    button: 'Give support',
    inputs: { Identity: 'token:phone' },
    confirm: 'Give',
    shows: 'role ls',
    has: /token:phone/,
  },
  'take a role': {
    screen: 'access?view=roles',
    button: 'Take support from token:phone',
    confirm: 'Take',
    shows: 'role ls',
    lacks: /token:phone/,
  },
  'remove a role': {
    screen: 'access?view=roles',
    button: 'Remove support',
    confirm: 'Remove',
    shows: 'role ls',
    lacks: /support/,
  },
  'revoke a token': { screen: 'access', button: 'Revoke phone', confirm: 'Revoke', shows: 'token ls', lacks: /phone/ },
  'add an issuer': {
    screen: 'access?view=issuers',
    button: 'New issuer',
    inputs: { Name: 'shop', Issuer: 'login.example', 'Public keys': String(PUBLIC_KEY) },
    confirm: 'Add',
    shows: 'access issuer ls',
    has: /login\.example/,
    needsFile: true,
  },
  'remove an issuer': {
    screen: 'access?view=issuers',
    button: 'Remove shop',
    confirm: 'Remove',
    shows: 'access issuer ls',
    lacks: /login\.example/,
  },
}

/** In an order in which each finds what it needs. */
export const ACTIONS = { ...COORDINATION, ...CONFIGURATION, ...ACCESS }

/**
 * Returns the action that closes the session of the znode `/alive`.
 * @param {Cluster} cluster
 * @returns {Promise<Action>}
 */
export async function closeSession({ run }) {
  const [, id] = /"ephemeral_owner":\s*"(\d+)"/.exec(await run('stat', '/alive', '-o', 'json')) ?? []
  return { screen: 'sessions', button: `Close session ${id}`, confirm: 'Close session', shows: 'ls /', lacks: /alive/ }
}
