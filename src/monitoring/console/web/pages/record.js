// One record: a line with its start, and when it is open all of its key, value and headers.

import { href } from '../ui/address.js'
import { h, multiline } from '../ui/dom.js'
import { bytes, count, dateTime, number } from '../ui/format.js'
import { jsonTokens } from '../ui/json.js'
import { badge, name, soft } from '../ui/widgets.js'

/**
 * A key or value that names its type. It has either `error` or the other properties.
 * @typedef {object} Decoded
 * @property {string} [error]
 * @property {string} [text] JSON.
 * @property {boolean} [cut]
 * @property {string} [format]
 * @property {string} [type]
 * @property {number} [version]
 * @property {number | string} [schema_id]
 */
/**
 * @typedef {object} KafkaRecord
 * @property {number} partition
 * @property {number} offset
 * @property {number} timestamp
 * @property {'aborted' | 'open' | 'unknown'} [transaction] Absent if the record is committed.
 * @property {string | null} key
 * @property {number} key_bytes
 * @property {'text' | 'hex'} key_format
 * @property {boolean} key_cut
 * @property {Decoded} [key_decoded]
 * @property {string | null} value
 * @property {number} value_bytes
 * @property {'text' | 'hex'} value_format
 * @property {boolean} value_cut
 * @property {Decoded} [value_decoded]
 * @property {[name: string, value: string | null][]} headers
 * @property {number} headers_left_out
 * @property {{ in: string, excerpt: string }} [match]
 */
/** @typedef {Pick<KafkaRecord, 'key' | 'key_bytes' | 'key_format' | 'key_cut'>} StoredKey */
/**
 * @typedef {object} Display
 * @property {string} topic
 * @property {string | null} search Text to mark.
 * @property {boolean} isOpen
 * @property {() => void} toggle
 */

/** More than a line holds on a wide screen. */
const PREVIEW_CHARACTERS = 300
/** @type {Record<string, string>} */
const FORMATS = { avro: 'Avro', protobuf: 'Protobuf', json: 'JSON Schema' }
/** The first byte of a key that is taken for an integer is below that of a tab, with which text may begin. */
const INTEGER = /^0x0[0-8](?:[0-9a-f]{6}|[0-9a-f]{14})$/
/** The most that the broker takes as the key of a search. */
const KEY_BYTES_MAX = 1000

/**
 * A key that is not text for people, as `0x` and hexadecimal digits.
 * @param {StoredKey} stored
 */
function binaryKey({ key, key_format, key_cut }) {
  if (key === null || key_cut || key_format === 'hex') return key_format === 'hex' ? key : null
  if (!key.includes('\0') && !(key < '\t' && key)) return null
  return `0x${Array.from(new TextEncoder().encode(key), byte => byte.toString(16).padStart(2, '0')).join('')}`
}

/**
 * A key without a schema. 4 or 8 bytes are shown as the integer that Java's serializers write so.
 * @param {StoredKey} stored
 */
export function shownKey(stored) {
  const binary = binaryKey(stored)
  return binary && INTEGER.test(binary) ? String(BigInt(binary)) : binary ?? stored.key
}

/**
 * Tells an integer from the text with the same digits.
 * @param {StoredKey} stored
 */
export function keyNote(stored) {
  return INTEGER.test(binaryKey(stored) ?? '') && soft(` int${8 * stored.key_bytes}`)
}

/**
 * The address of the search for a key; null if it is null or too long.
 * @param {string} topic
 * @param {StoredKey} stored
 */
export function keyAddress(topic, stored) {
  const key = binaryKey(stored) ?? (stored.key === '' ? '0x' : stored.key)
  if (key === null || stored.key_cut || new TextEncoder().encode(key).length > KEY_BYTES_MAX) return null
  return href('topic/records', { name: topic, search: key, match: 'key' })
}

/**
 * @param {string} text
 * @param {string | null} search
 */
function marked(text, search) {
  if (!search) return multiline(text)
  // The broker finds a piece of JSON whatever its white space.
  const isSpacedJson = /[:,{}[\]]/.test(search) && /\s/.test(search) && !text.includes(search)
  const characters = [...isSpacedJson ? search.replace(/\s/g, '') : search]
  const pattern = characters.map(one => one.replace(/[$()*+.?[\\\]^{|}]/, '\\$&')).join(isSpacedJson ? '\\s*' : '')
  return text.split(new RegExp(`(${pattern})`))
    .map((part, index) => index % 2 ? h('mark', {}, multiline(part)) : multiline(part))
}

/**
 * @param {string | null} text
 * @param {string | null} search
 */
function preview(text, search) {
  if (!text) return h('i', { class: 'soft' }, text === null ? 'null' : 'empty')
  return marked(text.length > PREVIEW_CHARACTERS ? `${text.slice(0, PREVIEW_CHARACTERS)}…` : text, search)
}

/** @param {Decoded} decoded */
function typeOf({ format = '', type, version, schema_id }) {
  const origin = [version !== undefined && `version ${version}`, schema_id !== undefined && `schema ${schema_id}`]
  return [FORMATS[format] ?? format, type && [' ', name(type)], origin.filter(Boolean).map(text => `, ${text}`)]
}

/**
 * All that the broker has sent of a key or value.
 * @param {KafkaRecord} record
 * @param {'key' | 'value'} part
 * @param {string | null} search
 */
function field(record, part, search) {
  const decoded = record[`${part}_decoded`]
  const json = decoded?.text
  const text = json ?? (part === 'key' ? shownKey(record) : record.value)
  const title = part === 'key' ? 'Key' : 'Value'
  const failure = decoded?.error && h('dd', { class: 'undecoded soft' }, 'Not decoded: ', name(decoded.error), '.')
  if (!text) return [h('dt', {}, title), failure, h('dd', { class: 'data' }, preview(text, null))]
  const tokens = jsonTokens(text)
  const binary = part === 'key' ? binaryKey(record) : record.value_format === 'hex' && text
  const notText = binary === text ? 'binary, in hexadecimal' : `the big-endian integer ${binary}`
  const stored = tokens ? 'JSON' : binary ? notText : 'text'
  const format = decoded && json ? typeOf(decoded) : stored
  const isCut = json ? decoded?.cut : record[`${part}_cut`]
  const cut = isCut && '. Only its start is shown; millrace consume prints all of it.'
  const content = tokens?.map(({ kind, text }) => h('span', { class: `json-${kind}` }, marked(text, search)))
  return [
    h('dt', {}, title, ' ', soft(`${bytes(record[`${part}_bytes`])}, `, format, cut)),
    failure,
    h('dd', {}, h('pre', { class: `data ${part}` }, content ?? marked(text, search))),
  ]
}

/**
 * @param {KafkaRecord} record
 * @param {string | null} search
 */
function headers({ headers, headers_left_out }, search) {
  const header = (/** @type {[string, string | null]} */ [key, value]) =>
    h('li', {}, name(key), ': ', h('bdi', {}, value ? marked(value, search) : preview(value, null)))
  return headers.length > 0 && [
    h('dt', {}, 'Headers', headers_left_out > 0 && soft(` (${number(headers_left_out)} more are not shown)`)),
    h('dd', {}, h('ul', { class: 'data' }, headers.map(header))),
  ]
}

/** @param {KafkaRecord} record */
function outcome({ transaction }) {
  if (transaction === 'aborted') return badge('aborted', 'bad')
  return transaction === 'open' && badge('not yet committed', 'warning')
}

/** The titles of the columns. Each record repeats them for screen readers and narrow screens. */
export function recordTitles() {
  return h('div', { class: 'record-line titles', 'aria-hidden': 'true' },
    ['', 'Partition', 'Offset', 'Time', 'Key', 'Value'].map(title => h('span', {}, title)))
}

/**
 * @param {KafkaRecord} record
 * @param {Display} display
 */
export function recordItem(record, { topic, search, isOpen, toggle }) {
  const { partition, offset, match } = record
  const cell = (/** @type {string} */ title, /** @type {import('../ui/dom.js').Child} */ content, kind = '') =>
    h('span', { class: `${title.toLowerCase()} ${kind}`, 'data-title': title }, content)
  // Whoever drags across a line wants its text.
  const onclick = (/** @type {MouseEvent} */ event) => {
    if (event.target instanceof HTMLButtonElement || getSelection()?.type !== 'Range') toggle()
  }
  const headerCount = record.headers.length + record.headers_left_out
  const own = href('topic/records', { name: topic, partition, from: 'offset', at: offset })
  const decodedKey = record.key_decoded?.text
  const sameKey = isOpen && keyAddress(topic, record)
  return h('li', { class: 'record', 'data-key': `${partition} ${offset}` },
    h('div', { class: 'record-line', onclick },
      h('button', { type: 'button', 'aria-expanded': String(isOpen), 'aria-label': `Record ${partition}:${offset}` }),
      cell('Partition', String(partition)),
      cell('Offset', String(offset)),
      cell('Time', dateTime(record.timestamp)),
      cell('Key', [preview(decodedKey ?? shownKey(record), search), !decodedKey && keyNote(record)], 'data'),
      cell('Value', preview(record.value_decoded?.text ?? record.value, search), 'data'),
      outcome(record),
      record.value_decoded?.error && badge('not decoded', 'warning'),
      headerCount > 0 && h('span', { class: 'header-count soft' }, count(headerCount, 'header'))),
    match && h('p', { class: 'match' },
      soft(`In the ${match.in}: `), h('bdi', { class: 'data' }, marked(match.excerpt, search))),
    isOpen && h('div', { class: 'record-body' },
      h('dl', {}, field(record, 'key', search), field(record, 'value', search), headers(record, search)),
      h('p', { class: 'toolbar' },
        h('a', { href: own }, 'Read the partition from here'),
        sameKey && h('a', { href: sameKey }, 'Find this key'))))
}
