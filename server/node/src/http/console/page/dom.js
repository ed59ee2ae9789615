// Builds and updates the page. Text is always a text node: nothing here reads HTML.

/** @typedef {Node | string | number | null | undefined | false} Child */
/** @typedef {Record<string, string | number | boolean | null | undefined | ((event: any) => void)>} Attributes */

/** The events that `update` moves from a new element to the one that stays. */
const EVENTS = /** @type {const} */ (['onclick', 'oninput', 'onsubmit', 'onchange', 'onpointermove', 'onpointerleave'])

/**
 * @template {Element} T
 * @param {T} element
 * @param {Attributes} attributes
 * @param {(Child | Child[])[]} children
 */
function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === 'function') Object.assign(element, { [name]: value })
    else if (value !== null && value !== undefined && value !== false) {
      element.setAttribute(name, value === true ? '' : String(value))
    }
  }
  for (const child of children.flat()) {
    if (child !== null && child !== undefined && child !== false) {
      element.append(child instanceof Node ? child : String(child))
    }
  }
  return element
}

/**
 * Creates an element. Attributes that are functions are event handlers.
 * @template {keyof HTMLElementTagNameMap} T
 * @param {T} tag
 * @param {Attributes} attributes
 * @param {(Child | Child[])[]} children
 */
export function el(tag, attributes = {}, ...children) {
  return fill(document.createElement(tag), attributes, children)
}

/**
 * Creates an element of a picture.
 * @template {keyof SVGElementTagNameMap} T
 * @param {T} tag
 * @param {Attributes} attributes
 * @param {(Child | Child[])[]} children
 */
export function svg(tag, attributes = {}, ...children) {
  return fill(document.createElementNS('http://www.w3.org/2000/svg', tag), attributes, children)
}

/**
 * Whether a node can stay and be changed.
 * @param {Node} old
 * @param {Node} next
 */
function isSame(old, next) {
  if (old.nodeName !== next.nodeName) return false
  return !(old instanceof Element && next instanceof Element) || old.id === next.id
}

/**
 * @param {ChildNode} old
 * @param {ChildNode} next
 */
function patch(old, next) {
  if (!isSame(old, next)) return old.replaceWith(next)
  if (old instanceof CharacterData && next instanceof CharacterData) {
    if (old.data !== next.data) old.data = next.data
    return
  }
  // An element with an id has a state of its own, such as text that the user is writing.
  if (!(old instanceof Element && next instanceof Element) || old.id) return
  for (const { name } of [...old.attributes]) {
    // What the user has opened stays open.
    const isTheirs = name === 'open' && old instanceof HTMLDetailsElement
    if (!next.hasAttribute(name) && !isTheirs) old.removeAttribute(name)
  }
  for (const { name, value } of next.attributes) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value)
  }
  for (const name of EVENTS) Object.assign(old, { [name]: Reflect.get(next, name) })
  update(old, next.childNodes)
}

/**
 * Gives an element new children, and keeps the old ones where possible. So the focus, selected text and open details
 * stay while a screen is updated. An element with an id stays as it is until the new one has another id.
 * @param {Element} element
 * @param {Iterable<ChildNode | Child>} children
 */
export function update(element, children) {
  const next = [...children].filter((child) => child !== null && child !== undefined && child !== false)
  const nodes = next.map((child) => (child instanceof Node ? child : document.createTextNode(String(child))))
  const old = [...element.childNodes]
  nodes.forEach((node, at) => {
    if (at < old.length) patch(old[at], /** @type {ChildNode} */ (node))
    else element.append(node)
  })
  for (const rest of old.slice(nodes.length)) rest.remove()
}
