// Formats JSON by changing only the white space between its tokens. Parsing it and writing it again
// would round large numbers, reorder keys that are numbers and drop repeated ones.

/** @typedef {{ kind: 'key' | 'string' | 'literal' | 'syntax', text: string }} Token */

const TOKEN = /"(?:[^"\\]|\\.)*"|[{}[\],:]|[^\s{}[\],:"]+/g
/** Deeper levels get no more, or the white space would grow with the square of the depth. */
const INDENTS_MAX = 16

/**
 * The tokens of a JSON object or array, or null if the text is something else.
 * @param {string} text
 * @returns {Token[] | null}
 */
export function jsonTokens(text) {
  if (!/^\s*[{[]/.test(text)) return null
  try {
    JSON.parse(text)
  } catch {
    return null
  }
  const tokens = text.match(TOKEN) ?? []
  let depth = 0
  const newLine = () => `\n${'  '.repeat(Math.min(depth, INDENTS_MAX))}`
  const opens = (/** @type {string} */ token) => token === '{' || token === '['
  const closes = (/** @type {string} */ token) => token === '}' || token === ']'
  return tokens.map((token, index) => {
    const [previous, next] = [tokens[index - 1], tokens[index + 1]]
    if (opens(token)) {
      depth++
      return { kind: 'syntax', text: closes(next) ? token : token + newLine() }
    }
    if (closes(token)) {
      depth--
      return { kind: 'syntax', text: opens(previous) ? token : newLine() + token }
    }
    if (token === ',') return { kind: 'syntax', text: `,${newLine()}` }
    if (token === ':') return { kind: 'syntax', text: ': ' }
    return { kind: next === ':' ? 'key' : token.startsWith('"') ? 'string' : 'literal', text: token }
  })
}
