// The settings of apps' users: one user's document and devices, and erasing them.
import { link, route } from './address.js'
import { ask, Refused } from './api.js'
import { confirmChange } from './dialogs.js'
import { el } from './dom.js'
import { button, card, data, empty, name, nextPage, search, table } from './parts.js'
import { age, command } from './text.js'

/** @typedef {import('./screen.js').Screen} Screen */

/** Has a znode for each app. */
const APPS = '/quorate/recipes/settings/documents'

/** Number of users in a page. */
const PAGE = 100

/** @param {string} app @param {string} user */
function erase(app, user) {
  confirmChange({
    title: `Erase the settings of ${user}?`,
    about: 'The user’s devices drop theirs when they connect. This can’t be undone.',
    command: command('settings erase', [app, user]),
    action: 'Erase',
    isDangerous: true,
    change: async () => {
      await ask(route('settings', app, 'erase'), { user })
      return `The settings of ${user} are erased.`
    },
  })
}

/** @param {Screen} screen @param {string} app @param {string} user */
async function showUser(screen, app, user) {
  const [{ values, version }, { devices }] = await Promise.all([
    ask(route('settings', app, 'sync'), { user }, screen.signal),
    ask(route('settings', app, 'devices'), { user }, screen.signal),
  ])
  const valueRows = Object.entries(values ?? {}).map(([key, value]) => [name(key), data(JSON.stringify(value))])
  const deviceRows = devices.map((/** @type {any} */ { id, idle_ms: idle, is_staff: isStaff }) => [
    isStaff ? 'Staff, by a command or a service' : el('code', {}, id),
    `${age(idle)} ago`,
  ])

  const none = empty('This user has no settings. This sets one:', command('settings set', [app, user, 'theme', 'dark']))
  screen.show(
    {
      title: user,
      crumbs: [
        ['Settings', link('settings')],
        [app, link('settings', { app })],
      ],
      buttons: [version !== '0' && button('Erase', () => erase(app, user), { kind: 'danger' })],
      command: command('settings get', [app, user]),
    },
    card('Values', table(['Key', 'Value'], valueRows, none)),
    card('Devices that have changed them', table(['Device', '#Last change'], deviceRows, 'None.')),
  )
}

/** @param {Screen} screen @param {string} app */
async function showUsers(screen, app) {
  const after = screen.parameter('after') || undefined
  /** @type {{users: string[], more: boolean}} */
  const { users, more } = await ask(route('settings', app, 'users'), { after }, screen.signal)
  const shown = users.slice(0, PAGE)
  const rows = shown.map((user) => [el('a', { href: link('settings', { app, user }) }, name(user))])

  const none = empty('No user has settings. This sets one:', command('settings set', [app, 'ann', 'theme', 'dark']))
  screen.show(
    { title: app, crumbs: [['Settings', link('settings')]], command: command('settings ls', [app]) },
    search({ label: 'Id of a user', action: 'Show', to: (user) => link('settings', { app, user }) }),
    card('', table(['User'], rows, none)),
    nextPage((more || users.length > PAGE) && link('settings', { app, after: shown.at(-1) })),
  )
}

/**
 * Returns the apps; undefined for a visitor who may not list them, but may still be allowed to see one.
 * @param {Screen} screen
 * @returns {Promise<string[] | undefined>}
 */
async function readApps(screen) {
  try {
    return (await screen.read('/v1/children', { path: APPS })).children
  } catch (why) {
    if (why instanceof Refused && why.code === 'NoNode') return []
    if (why instanceof Refused && why.code === 'NoAuth') return undefined
    throw why
  }
}

/** @param {Screen} screen */
async function showApps(screen) {
  const apps = await readApps(screen)
  const rows = (apps ?? []).map((app) => [el('a', { href: link('settings', { app }) }, name(app))])

  const first = command('settings set', ['notes', 'ann', 'theme', 'dark'])
  const none = apps ? empty('No app has settings. This sets one for a user:', first) : 'You may not list the apps.'
  screen.show(
    { title: 'Settings', about: 'They follow each user of an app across devices.', command: command('ls', [APPS]) },
    search({ label: 'Name of an app', action: 'Show', to: (app) => link('settings', { app }) }),
    card('', table(['App'], rows, none)),
  )
}

/** @param {Screen} screen */
export function start(screen) {
  const app = screen.parameter('app')
  const user = screen.parameter('user')
  screen.every(5000, () => {
    if (!app) return showApps(screen)
    return user ? showUser(screen, app, user) : showUsers(screen, app)
  })
}
