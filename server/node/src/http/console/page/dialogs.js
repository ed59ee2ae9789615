// Dialogs: the confirmation of changes, and the token of the user. Esc closes them, as browsers do it.
import { Refused, read, token } from './api.js'
import { el, update } from './dom.js'
import { button, commandLine } from './parts.js'
import { readable } from './text.js'

/** @typedef {import('./dom.js').Child} Child */
/** @typedef {Record<string, string>} Values */

/**
 * An input of a dialog. With `options` it is a choice, and with `rows` it has several lines.
 * @typedef {{name: string, label: string, value?: string, hint?: string, optional?: boolean, options?: string[],
 *   rows?: number, attributes?: import('./dom.js').Attributes}} Field
 */

/**
 * @typedef {object} Dialog
 * @property {string} title
 * @property {Child | Child[]} [about]
 * @property {Field[]} [fields]
 * @property {string | ((values: Values) => string)} [command] The command that does the same.
 * @property {string} action The text of the button that confirms.
 * @property {boolean} [isDangerous]
 * @property {boolean} [isWide]
 * @property {(values: Values, close: () => void) => Promise<Child | undefined>} submit Its result, or why it has failed,
 *   is shown in the dialog.
 */

/** How long the notice about a change is shown, in ms. */
const NOTICE_MS = 5000

let noticeTimer = 0

/** @param {Field} field */
function input({ name, label, value = '', hint, optional, options, rows, attributes }) {
  const common = { name, required: !optional, spellcheck: 'false', autocomplete: 'off', ...attributes }
  const control = options
    ? el('select', common, ...options.map((option) => el('option', { value: option }, readable(option))))
    : el(rows ? 'textarea' : 'input', { ...common, rows })
  if (value || !options) control.value = value
  return el('div', { class: 'field' }, el('label', {}, label, control), hint && el('small', {}, hint))
}

/**
 * Shows a dialog until it is closed.
 * @param {Dialog} request
 */
export function ask({ title, about, fields = [], command, action, isDangerous, isWide, submit }) {
  const dialog = el('dialog', { 'aria-label': title, class: isWide && 'wide' })
  const outcome = el('div', { role: 'alert' })
  const same = el('div', { class: 'same' })
  const confirm = el('button', { type: 'submit', class: isDangerous ? 'main danger' : 'main' }, action)
  const values = () => /** @type {Values} */ (Object.fromEntries(new FormData(form)))

  const oninput = () => {
    const text = typeof command === 'function' ? command(values()) : command
    if (text) update(same, [el('small', {}, 'The same on the command line'), commandLine(text)])
  }
  const onsubmit = async (/** @type {Event} */ event) => {
    event.preventDefault()
    confirm.disabled = true
    try {
      update(outcome, [await submit(values(), () => dialog.close())])
    } catch (why) {
      const text = why instanceof Refused && why.needsPermission ? `Not permitted: ${why.message}` : messageOf(why)
      update(outcome, [el('p', { class: 'error' }, readable(text, true))])
    }
    confirm.disabled = false
  }

  const buttons = el(
    'div',
    { class: 'actions' },
    button('Cancel', () => dialog.close()),
    confirm,
  )
  const heading = el('h2', {}, title)
  const form = el(
    'form',
    { onsubmit, oninput },
    heading,
    el('div', {}, about),
    fields.map(input),
    same,
    outcome,
    buttons,
  )
  oninput()
  show(dialog, form)
  // Otherwise the first button of all would get the focus, which copies the command.
  if (fields.length === 0) buttons.querySelector('button')?.focus()
}

/**
 * @param {HTMLDialogElement} dialog
 * @param {Element} content
 */
function show(dialog, content) {
  dialog.append(content)
  dialog.addEventListener('close', () => dialog.remove())
  document.body.append(dialog)
  dialog.showModal()
}

/** @param {unknown} error */
export const messageOf = (error) => (error instanceof Error ? error.message : String(error))

/**
 * Asks before a change. Afterwards a notice says what was done, and the screen is loaded again.
 * @param {Omit<Dialog, 'submit'> & {change: (values: Values) => Promise<string>}} request `change` returns the notice.
 */
export function confirmChange({ change, ...request }) {
  const submit = async (/** @type {Values} */ values, /** @type {() => void} */ close) => {
    const done = await change(values)
    close()

    const notice = /** @type {HTMLElement} */ (document.getElementById('notice'))
    notice.textContent = readable(done)
    clearTimeout(noticeTimer)
    noticeTimer = window.setTimeout(() => notice.replaceChildren(), NOTICE_MS)
    dispatchEvent(new Event('changed'))
    return undefined
  }
  ask({ ...request, submit })
}

/**
 * Shows something that needs no answer.
 * @param {string} title
 * @param {Child[]} content
 */
export function inform(title, ...content) {
  const dialog = el('dialog', { 'aria-label': title, class: 'wide' })
  const buttons = el(
    'div',
    { class: 'actions' },
    button('Close', () => dialog.close(), { kind: 'main' }),
  )
  show(dialog, el('div', {}, el('h2', {}, title), ...content, buttons))
}

/**
 * Runs a step that comes before a dialog, and shows why if it fails.
 * @param {string} title
 * @param {() => Promise<void>} step
 */
export async function attempt(title, step) {
  try {
    await step()
  } catch (why) {
    inform(title, el('p', { class: 'error', role: 'alert' }, readable(messageOf(why), true)))
  }
}

/** Asks for a token, and uses it from now on. */
export function login() {
  const hint = 'It is kept in this tab and sent only to this node. Leave it empty to log out.'
  const attributes = { type: 'password', placeholder: 'qt_…' }
  ask({
    title: 'Log in',
    about: el(
      'p',
      {},
      'An administrator creates a token on the screen Access, or with ',
      el('code', {}, 'quorate token create'),
      '.',
    ),
    fields: [{ name: 'secret', label: 'Token', optional: true, hint, attributes }],
    action: 'Log in',
    submit: async ({ secret }, close) => {
      if (/[^!-~]/.test(secret.trim())) throw new Error('This is no token: it has spaces or unusual characters.')
      const before = token.get()
      token.set(secret.trim())
      try {
        await read('/v1/whoami')
      } catch (error) {
        token.set(before)
        throw error
      }

      close()
      dispatchEvent(new Event('identity'))
      return undefined
    },
  })
}
