// Dialogs: the token of the user, and the confirmation of changes. Esc closes them, as browsers do it.
import { Refused, read, token } from './api.js'
import { el } from './dom.js'
import { readable } from './text.js'

/** @typedef {import('./dom.js').Child} Child */

/**
 * Shows a dialog until it is closed.
 * @param {string} title
 * @param {Child[]} content
 * @param {string} action The text of the button that confirms.
 * @param {() => Promise<unknown>} confirmed If it fails, the dialog stays open and shows why.
 */
function ask(title, content, action, confirmed) {
  const error = el('p', { class: 'error', role: 'alert' })
  const confirm = el('button', { type: 'submit', class: 'main' }, action)
  const dialog = el('dialog', { 'aria-label': title })
  const onsubmit = async (/** @type {Event} */ event) => {
    event.preventDefault()
    confirm.disabled = true
    error.textContent = ''
    try {
      await confirmed()
      dialog.close()
    } catch (why) {
      error.textContent = readable(why instanceof Refused ? why.message : String(why))
    }
    confirm.disabled = false
  }
  const cancel = el('button', { type: 'button', onclick: () => dialog.close() }, 'Cancel')
  dialog.append(
    el('form', { onsubmit }, el('h2', {}, title), ...content, error, el('p', { class: 'buttons' }, cancel, confirm)),
  )
  dialog.addEventListener('close', () => dialog.remove())
  document.body.append(dialog)
  dialog.showModal()
}

/**
 * Asks before a change.
 * @param {{title: string, about: Child, command: string, action: string, change: (reason: string) => Promise<unknown>,
 *   reason?: string}} request `reason`: the user can change this text.
 */
export function confirmChange({ title, about, command, action, change, reason }) {
  const input = el('input', { name: 'reason', value: reason ?? '', required: true, maxlength: 1000 })
  const field = reason !== undefined && el('label', {}, 'Reason, which the holder gets', input)
  const content = [el('p', {}, about), field, el('p', {}, 'The same as ', el('code', {}, command))]
  ask(title, content, action, () => change(input.value))
}

/** Asks for a token, and uses it from now on. */
export function login() {
  const input = el('input', { name: 'token', type: 'password', autocomplete: 'off', placeholder: 'qt_…' })
  const about = 'It is kept in this tab and sent only to this node. Leave it empty to use none.'
  const create = el('p', {}, 'An administrator creates one with ', el('code', {}, 'quorate token create'), '.')
  ask('Use a token', [el('label', {}, 'Token', input), el('p', {}, about), create], 'Use', async () => {
    const before = token.get()
    token.set(input.value.trim())
    try {
      await read('/v1/whoami')
    } catch (error) {
      token.set(before)
      throw error
    }
    window.dispatchEvent(new Event('identity'))
  })
}
