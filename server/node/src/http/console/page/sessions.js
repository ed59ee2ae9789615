// The sessions of all clients, by pages.
import { address, change, read } from './api.js'
import { confirmChange } from './dialogs.js'
import { el } from './dom.js'
import { name, table } from './parts.js'
import { command, count, duration } from './text.js'

/** @param {import('./main.js').Screen} screen */
export function start(screen) {
  const after = screen.parameter('after')
  const close = (/** @type {any} */ session) =>
    confirmChange({
      title: `Close session ${session.id}?`,
      about:
        'Its client is notified that the session has expired. Its ephemeral znodes are deleted, and its locks are released.',
      command: command('session close', [session.id]),
      action: 'Close',
      change: async () => {
        await change('/v1/session/close', { session: session.id })
        screen.again()
      },
    })

  screen.every(5000, async () => {
    const { sessions, more } = await read('/v1/sessions', { after }, screen.signal)
    const rows = sessions.map((/** @type {any} */ session) => [
      session.id,
      session.address ? name(session.address) : 'not connected',
      `node ${session.node}`,
      duration(session.timeout_ms),
      count(session.ephemerals),
      el(
        'button',
        { type: 'button', onclick: () => close(session), 'aria-label': `Close session ${session.id}` },
        'Close …',
      ),
    ])
    screen.show(
      'Sessions',
      command('session ls'),
      table(
        ['session', 'client', 'connected to', 'timeout', 'ephemeral znodes', 'change'],
        rows,
        'No client has a session.',
      ),
      more && el('p', {}, el('a', { href: address('/console/sessions', { after: sessions.at(-1).id }) }, 'Next page')),
    )
  })
}
