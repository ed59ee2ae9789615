// The sessions of all clients, and what each of them holds.
import { address, go, instanceLink, link, route } from './address.js'
import { change } from './api.js'
import { confirmChange } from './dialogs.js'
import { el } from './dom.js'
import { button, card, empty, facts, name, nextPage, quiet, rest, sessionLink, table } from './parts.js'
import { command, count, duration } from './text.js'

/**
 * What the ephemeral znodes of the standard recipes stand for: their folder, and words for people.
 * @type {Map<string, [string, string]>}
 */
const GRANTS = new Map([
  ['lock', ['k', 'the lock']],
  ['semaphore', ['k', 'the semaphore']],
  ['election', ['k', 'the election']],
  ['queue', ['q', 'works on an item of']],
  ['group', ['g', 'member of']],
  ['assignment', ['g', 'member of']],
])

/**
 * Returns the text and the address for an ephemeral znode.
 * @param {string} path
 * @returns {[string, string]}
 */
function holding(path) {
  const [, instance = '', folder, key, znode] = /^\/quorate\/recipes\/([^/]+)\/([^/]+)\/([^/]+)\/(.+)/.exec(path) ?? []
  const recipe = instance.split('@')[0]
  const [expected, words] = GRANTS.get(recipe) ?? []
  if (!words || folder !== expected) return [path, address('data', { path })]

  const waits = folder === 'k' && !/^(h|leader$)/.test(znode)
  const text = `${waits ? 'waits for ' : recipe === 'election' ? 'leads ' : folder === 'k' ? 'holds ' : ''}${words} ${key}`
  return [text, instanceLink(recipe, instance, recipe === 'assignment' ? { group: key } : { key })]
}

/** @param {any} session */
function holdings(session) {
  const distinct = new Map(session.holds.map(holding))
  return [...distinct].map(([text, href]) => el('a', { href }, name(text)))
}

/** @param {any} session */
const client = (session) => (session.address ? name(session.address) : quiet('not connected'))

/** @param {any} session @param {() => void} closed */
function closeButton({ id }, closed = () => {}) {
  const close = () =>
    confirmChange({
      title: `Close session ${id}?`,
      about: 'Its client is notified that the session has expired. It loses its locks and its ephemeral znodes.',
      command: command('session close', [id]),
      action: 'Close session',
      isDangerous: true,
      change: async () => {
        await change('/v1/session/close', { session: id })
        closed()
        return `Session ${id} is closed.`
      },
    })
  return button('Close', close, { about: `session ${id}`, kind: 'danger' })
}

/** @param {import('./screen.js').Screen} screen @param {string} id */
async function showOne(screen, id) {
  const session = await screen.read(route('sessions', id))
  const items = holdings(session).map((held) => el('li', {}, held))
  screen.show(
    {
      title: `Session ${id}`,
      crumbs: [['Sessions', link('sessions')]],
      buttons: [closeButton(session, () => go(link('sessions')))],
      command: command('session show', [id]),
    },
    card(
      '',
      facts([
        ['Client', client(session)],
        ['Connected to', `node ${session.node}`],
        ['Timeout', duration(session.timeout_ms)],
        ['Ephemeral znodes', count(session.ephemerals)],
      ]),
    ),
    card(
      'Holds',
      items.length > 0 ? el('ul', {}, ...items) : el('p', { class: 'quiet' }, 'Nothing.'),
      rest(session.ephemerals, session.holds.length),
    ),
  )
}

/** @param {import('./screen.js').Screen} screen */
async function showAll(screen) {
  const { sessions, more } = await screen.read('/v1/sessions', { after: screen.parameter('after') })
  const rows = sessions.map((/** @type {any} */ session) => {
    const hidden = session.ephemerals - session.holds.length
    const held = el('span', { class: 'links' }, holdings(session), hidden > 0 && quiet(`and ${count(hidden)} more`))
    return [
      sessionLink(session.id),
      client(session),
      session.holds.length > 0 ? held : quiet('holds nothing'),
      `node ${session.node}`,
      duration(session.timeout_ms),
      closeButton(session),
    ]
  })

  const none = empty(
    'No client has a session. This command has one while it runs:',
    'quorate lock run report -- sleep 60',
  )
  screen.show(
    {
      title: 'Sessions',
      about: 'A client keeps what it holds as long as its session lasts.',
      command: command('session ls'),
    },
    card('', table(['Session', 'Client', 'Activity', 'Connected to', '#Timeout', ''], rows, none)),
    nextPage(more && link('sessions', { after: sessions.at(-1).id })),
  )
}

/** @param {import('./screen.js').Screen} screen */
export function start(screen) {
  const id = screen.parameter('session')
  screen.every(5000, () => (id ? showOne(screen, id) : showAll(screen)))
}
