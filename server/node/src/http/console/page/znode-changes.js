// Creating, changing and deleting znodes. A change applies only to the version that the user has seen.
import { go } from './address.js'
import { change } from './api.js'
import { confirmChange } from './dialogs.js'
import { command, counted } from './text.js'

/** Text up to this length can be changed here. */
const EDIT_MAX = 64 * 1024

/** Longer data are not repeated in a command, which then reads its standard input. */
const ARGUMENT_MAX = 200

/** @param {string} path @param {string} child */
export const join = (path, child) => (path === '/' ? `/${child}` : `${path}/${child}`)

/** @param {string} data */
export const argument = (data) => (data.length > ARGUMENT_MAX ? '-' : data)

/**
 * Restores the line breaks of the old text, because a text area turns every one into LF.
 * @param {string | null} old
 * @param {string} text
 */
export const withBreaksOf = (old, text) => (old?.includes('\r\n') ? text.replace(/\r?\n/g, '\r\n') : text)

/** @param {any} node */
export const isEditable = ({ data, encoding }) => encoding !== 'base64' && (data ?? '').length <= EDIT_MAX

/** @param {string} parent */
export function createChild(parent) {
  confirmChange({
    title: `New child of ${parent}`,
    fields: [
      { name: 'name', label: 'Name' },
      { name: 'data', label: 'Data', optional: true, rows: 5 },
    ],
    command: ({ name, data }) => command('create', [join(parent, name || 'NAME'), argument(data)]),
    action: 'Create',
    change: async ({ name, data }) => {
      const { path } = await change('/v1/create', { path: join(parent, name), data })
      return `Created ${path}.`
    },
  })
}

/** @param {any} node */
export function editData({ path, data: old, stat: { version } }) {
  confirmChange({
    title: `Set the data of ${path}?`,
    about: 'All clients see the new data. Nothing is written if another client has changed them meanwhile.',
    fields: [{ name: 'data', label: 'Data', value: old ?? '', optional: true, rows: 10 }],
    command: ({ data }) => command('set', [path, argument(data)], { version: String(version) }),
    action: 'Set',
    isWide: true,
    change: async ({ data }) => {
      await change('/v1/set', { path, data: withBreaksOf(old, data), encoding: 'utf8', version })
      return `The data of ${path} are set.`
    },
  })
}

/** @param {any} node @param {string} parent The address that is shown afterwards. */
export function deleteZnode({ path, stat }, parent) {
  const isTree = stat.num_children > 0
  const own = path.slice(path.lastIndexOf('/') + 1)
  confirmChange({
    title: isTree ? `Delete ${path} and all below it?` : `Delete ${path}?`,
    about: 'This can’t be undone.',
    fields: isTree ? [{ name: 'name', label: 'Its name', hint: 'Type the last part of the path to confirm.' }] : [],
    command: command('rm', [path], isTree ? { recursive: true } : { version: String(stat.version) }),
    action: 'Delete',
    isDangerous: true,
    change: async ({ name }) => {
      if (isTree && name !== own) throw new Error(`Nothing was deleted: its name is ${own}.`)
      const { deleted } = await change('/v1/delete', { path, version: isTree ? null : stat.version })
      go(parent)
      return `Deleted ${counted(deleted, 'znode')}.`
    },
  })
}
