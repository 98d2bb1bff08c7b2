// Builds elements. Clients choose names and records, so a string only ever becomes a text node or
// the value of an attribute, and characters that could hide or reorder text are spelled out.

/** @typedef {Node | string | null | undefined | false | Children} Child */
/** @typedef {Child[]} Children */
/** @typedef {Record<string, string | number | boolean | null | undefined | ((event: any) => void)>} Attributes */

/** Runs of control and format characters, as of bidirectional text. Emoji keep their joiners. */
const INVISIBLE = /((?!(?<=[\p{Extended_Pictographic}\p{Emoji_Modifier}\ufe0f])\u200d)[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]+)/u
/** Attributes that people read or hear. */
const READ_ATTRIBUTES = ['title', 'aria-label']

/** @param {string} text */
function codePoints(text) {
  return [...text].map(one => `U+${one.codePointAt(0)?.toString(16).toUpperCase().padStart(4, '0')}`).join(' ')
}

/**
 * Text with its invisible characters spelled out, for places that cannot hold elements.
 * @param {string} text
 */
export function spelledOut(text) {
  return text.split(INVISIBLE).map((part, index) => index % 2 ? `[${codePoints(part)}]` : part).join('')
}

/**
 * @param {Child} child
 * @returns {Node[]}
 */
export function nodes(child) {
  if (Array.isArray(child)) return child.flatMap(nodes)
  if (typeof child !== 'string') return child ? [child] : []
  return child.split(INVISIBLE).flatMap((part, index) => {
    if (index % 2) return nodes(h('span', { class: 'invisible' }, codePoints(part)))
    return part ? [document.createTextNode(part)] : []
  })
}

/**
 * Text that keeps its line breaks and tabs.
 * @param {string} text
 * @returns {Child}
 */
export function multiline(text) {
  return text.split(/((?:\r?\n|\t)+)/).map((part, index) => index % 2 ? document.createTextNode(part) : part)
}

/**
 * @template {Element} E
 * @param {E} element
 * @param {Attributes} attributes
 * @param {Children} children
 */
function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === 'function') {
      Object.assign(element, { [name]: value })
    } else if (value !== false && value != null) {
      const text = value === true ? '' : String(value)
      element.setAttribute(name, READ_ATTRIBUTES.includes(name) ? spelledOut(text) : text)
    }
  }
  for (const node of nodes(children)) element.append(node)
  return element
}

/**
 * An HTML element. Attributes that are false or null are left out, and functions handle events.
 * @param {string} tag
 * @param {Attributes} attributes
 * @param {Children} children
 * @returns {HTMLElement}
 */
export function h(tag, attributes = {}, ...children) {
  return fill(document.createElement(tag), attributes, children)
}

/**
 * An SVG element.
 * @param {string} tag
 * @param {Attributes} attributes
 * @param {Children} children
 */
export function svg(tag, attributes = {}, ...children) {
  return fill(document.createElementNS('http://www.w3.org/2000/svg', tag), attributes, children)
}

/**
 * An element of console.html.
 * @param {string} id
 */
export function byId(id) {
  return /** @type {HTMLElement} */ (document.getElementById(id))
}
