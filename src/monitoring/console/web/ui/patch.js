// Brings the page up to date by changing only what differs. What stays the same keeps its nodes,
// and with them the focus, the selection, the scroll position and what the user has typed.

import { nodes } from './dom.js'

/** @import { Child } from './dom.js' */

/** The event handlers that pages use. */
const HANDLERS = /** @type {const} */ (
  ['onclick', 'oninput', 'onchange', 'onsubmit', 'onpointermove', 'onpointerleave']
)

/**
 * Makes the children of `parent` look like `content`. Siblings are matched by their `data-key`, or
 * without one by their tag and order.
 * @param {Element} parent
 * @param {Child} content
 */
export function patch(parent, content) {
  /** @type {Map<string, Node[]>} */
  const unused = new Map()
  for (const node of [...parent.childNodes].reverse()) {
    const twins = unused.get(identity(node))
    if (twins) twins.push(node)
    else unused.set(identity(node), [node])
  }
  const wanted = nodes(content).map(fresh => {
    const old = unused.get(identity(fresh))?.pop()
    if (old) update(old, fresh)
    return old ?? fresh
  })
  for (const node of [...unused.values()].flat()) parent.removeChild(node)
  arrange(parent, wanted)
}

/** @param {Node} node */
function identity(node) {
  return node instanceof Element ? `${node.nodeName} ${node.getAttribute('data-key') ?? ''}` : node.nodeName
}

/**
 * @param {Node} old
 * @param {Node} fresh
 */
function update(old, fresh) {
  if (!(old instanceof Element && fresh instanceof Element)) {
    if (old.nodeValue !== fresh.nodeValue) old.nodeValue = fresh.nodeValue
    return
  }
  for (const name of old.getAttributeNames()) {
    if (!fresh.hasAttribute(name)) old.removeAttribute(name)
  }
  for (const { name, value } of fresh.attributes) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value)
  }
  for (const name of HANDLERS) {
    if (Reflect.get(old, name) !== Reflect.get(fresh, name)) Reflect.set(old, name, Reflect.get(fresh, name))
  }
  patch(old, [...fresh.childNodes])
}

/**
 * Puts children in order. A node loses the focus and the selection when it is moved, so the others
 * move around the one that has them.
 * @param {Element} parent
 * @param {Node[]} wanted
 */
function arrange(parent, wanted) {
  if (wanted.every((node, index) => parent.childNodes[index] === node)) return
  const selection = getSelection()
  const inUse = selection?.type === 'Range' ? selection.anchorNode : document.activeElement
  let next = parent.firstChild
  for (const node of wanted) {
    if (node === next || node.contains(inUse)) next = node.nextSibling
    else parent.insertBefore(node, next)
  }
}
