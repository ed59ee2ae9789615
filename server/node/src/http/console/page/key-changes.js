// Creating, changing and deleting keys of etcd's API. A change applies only to the version that the user has seen.
import { go } from './address.js'
import { change } from './api.js'
import { confirmChange } from './dialogs.js'
import { command } from './text.js'
import { argument, withBreaksOf } from './znode-changes.js'

export { isEditable } from './znode-changes.js'

/**
 * Returns a key as people read it. Bytes that aren't UTF-8 stay as the node has written them.
 * @param {string} key
 */
export const plain = (key) => key.replaceAll('%25', '%')

/** @param {string} prefix */
export function createKey(prefix) {
  confirmChange({
    title: 'New key',
    fields: [
      { name: 'key', label: 'Key', value: plain(prefix) },
      { name: 'value', label: 'Value', optional: true, rows: 5 },
    ],
    command: ({ key, value }) => command('key put', [key || 'KEY', argument(value)], { 'if-revision': '0' }),
    action: 'Create',
    change: async ({ key, value }) => {
      await change('/v1/key/put', { key: key.replaceAll('%', '%25'), value, mod_revision: '0' })
      return `Created ${key}.`
    },
  })
}

/** @param {any} version */
export function editKey({ key, data: old, mod_revision }) {
  const options = { 'if-revision': mod_revision, 'keep-lease': /** @type {const} */ (true) }
  confirmChange({
    title: `Set the value of ${plain(key)}?`,
    about: 'All clients see the new value. Nothing is written if another client has changed it meanwhile.',
    fields: [{ name: 'value', label: 'Value', value: old, optional: true, rows: 10 }],
    command: ({ value }) => command('key put', [plain(key), argument(value)], options),
    action: 'Set',
    isWide: true,
    change: async ({ value }) => {
      await change('/v1/key/put', { key, value: withBreaksOf(old, value), mod_revision })
      return `The value of ${plain(key)} is set.`
    },
  })
}

/** @param {any} version @param {string} parent The address that is shown afterwards. */
export function deleteKey({ key, mod_revision }, parent) {
  confirmChange({
    title: `Delete ${plain(key)}?`,
    about: 'Its value stays in the history until that is compacted.',
    command: command('key delete', [plain(key)], { 'if-revision': mod_revision }),
    action: 'Delete',
    isDangerous: true,
    change: async () => {
      await change('/v1/key/delete', { key, mod_revision })
      go(parent)
      return `Deleted ${plain(key)}.`
    },
  })
}
