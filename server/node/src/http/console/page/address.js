// Addresses of screens and of requests, and the namespace that the user has chosen.
//
// The namespace is part of a screen's address, so a link that is sent to others shows them the same.

/** @typedef {Record<string, string | number | boolean | null | undefined>} Query */

/**
 * Adds the parameters that have a value to a path.
 * @param {string} path
 * @param {Query} query
 */
export function address(path, query = {}) {
  const given = Object.entries(query).filter(([, value]) => value !== undefined && value !== null && value !== '')
  const text = new URLSearchParams(given.map(([name, value]) => [name, String(value)])).toString()
  return text ? `${path}?${text}` : path
}

/**
 * Returns the path of a route. Each part is one segment, whatever characters it has.
 * @param {(string | number)[]} parts
 */
export const route = (...parts) => `/v1/${parts.map((part) => encodeURIComponent(part)).join('/')}`

/** The chosen namespace; empty for the cluster itself. */
export const namespace = () => new URLSearchParams(location.search).get('namespace') ?? ''

/**
 * Returns the address of a screen in the chosen namespace.
 * @param {string} screen
 * @param {Query} query
 */
export const link = (screen, query = {}) => address(screen, { namespace: namespace(), ...query })

/**
 * Returns the name that the cluster has for a recipe's instance in the chosen namespace.
 * @param {string} recipe
 */
export const instanceOf = (recipe) => (namespace() ? `${recipe}@${namespace()}` : recipe)

/** @param {string} instance */
export const namespaceOf = (instance) => instance.split('@')[1] ?? ''

/** The standard recipes with a screen of their own. */
export const SCREEN_OF = new Map([
  ['lock', 'locks'],
  ['election', 'elections'],
  ['queue', 'queues'],
  ['assignment', 'partitions'],
])

/**
 * Returns the address that shows an instance of a recipe, in the instance's own namespace.
 * @param {string} recipe
 * @param {string} instance
 * @param {Query} query
 */
export function instanceLink(recipe, instance, query = {}) {
  const screen = SCREEN_OF.get(recipe)
  const isStandard = screen !== undefined && instance.split('@')[0] === recipe
  const place = { namespace: namespaceOf(instance), instance: isStandard ? '' : instance }
  return address(screen ?? 'recipes', { ...place, ...query })
}

/**
 * Opens a screen.
 * @param {string} url
 * @param {'pushState' | 'replaceState'} how
 */
export function go(url, how = 'pushState') {
  history[how](null, '', url)
  dispatchEvent(new Event('navigated'))
}
