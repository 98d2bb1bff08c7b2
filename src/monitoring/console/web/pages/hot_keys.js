// The hot keys of a topic: a section that counts them when the user asks, and keeps the result
// while the page around it is refreshed.

import { href } from '../ui/address.js'
import { get, RequestError } from '../ui/api.js'
import { h } from '../ui/dom.js'
import { bytes, clock, count, dateTime, number, percent, plain, sentence } from '../ui/format.js'
import { patch } from '../ui/patch.js'
import { table } from '../ui/table.js'
import { empty, hint, name, notice, section } from '../ui/widgets.js'
import { keyAddress, keyNote, shownKey } from './record.js'

/** @import { Column } from '../ui/table.js' */
/** @import { StoredKey } from './record.js' */
/** @typedef {StoredKey & Record<'partition' | 'records' | 'bytes' | 'partition_records', number>} KeyCount */
/**
 * @typedef {object} HotKeys
 * @property {KeyCount[]} keys
 * @property {number} records
 * @property {number} bytes
 * @property {number} records_without_key
 * @property {number} unreadable_batches
 * @property {number | null} oldest_ms
 * @property {boolean} is_cut
 * @property {number} offsets
 * @property {number} sample_offsets
 * @property {{ message: string }[]} problems
 */
/** @typedef {{ id: string, name: string }} Topic */

const ID = 'hot-keys'

/**
 * The last count. One that has neither `found` nor `error` is in progress.
 * @type {{ topicId: string, at: number, found?: HotKeys, error?: string } | null}
 */
let last = null

/**
 * @param {Topic} topic
 * @param {HotKeys} all
 * @returns {Column<KeyCount>[]}
 */
function columns(topic, all) {
  const link = (/** @type {KeyCount} */ row) => {
    const key = name(shownKey(row))
    const address = keyAddress(topic.name, row)
    return [address ? h('a', { href: address, title: 'Find its records' }, key) : key, keyNote(row)]
  }
  const partition = (/** @type {KeyCount} */ row) =>
    h('a', { href: href('topic/records', { name: topic.name, partition: row.partition }) }, plain(row.partition))
  return [
    { title: 'Key', kind: 'wide', cell: link },
    { title: 'In partition', kind: 'id', cell: partition },
    { title: 'Records', kind: 'number', cell: row => number(row.records) },
    { title: 'Of its partition', kind: 'number', cell: row => percent(row.records / row.partition_records) },
    { title: 'Of all records', kind: 'number', cell: row => percent(row.records / all.records) },
    { title: 'Bytes', kind: 'number', cell: row => bytes(row.bytes) },
    { title: 'Of all bytes', kind: 'number', cell: row => percent(row.bytes / all.bytes) },
  ]
}

/**
 * What was counted, and what was not.
 * @param {HotKeys} found
 * @param {number} at
 */
function sample({ records, offsets, sample_offsets, oldest_ms, is_cut, records_without_key, unreadable_batches }, at) {
  const where = sample_offsets < offsets
    ? `the newest ${number(sample_offsets)} of ${count(offsets, 'offset')}, the same share of each partition`
    : `all ${count(offsets, 'offset')}`
  return hint([
    `At ${clock(at)}, counted ${count(records, 'record')} in ${where}.`,
    oldest_ms !== null && `The oldest is of ${dateTime(oldest_ms)}.`,
    is_cut && 'The records are large, so only the first of those were counted.',
    records_without_key > 0 && `Without a key: ${count(records_without_key, 'record')}.`,
    unreadable_batches > 0 && `${count(unreadable_batches, 'batch', 'batches')} cannot be read.`,
  ].filter(Boolean).join(' '))
}

/**
 * @param {Topic} topic
 * @param {HotKeys} found
 * @param {number} at
 */
function result(topic, found, at) {
  const rows = table(columns(topic, found), found.keys, row => found.keys.indexOf(row))
  return [
    found.problems.map(problem => notice('warning', sentence(problem.message))),
    found.keys.length ? rows : empty('None of the counted records has a key.'),
    sample(found, at),
  ]
}

/** @param {Topic} topic */
async function countKeys(topic) {
  const current = last = /** @type {NonNullable<typeof last>} */ ({ topicId: topic.id, at: Date.now() })
  const redraw = () => {
    const shown = document.getElementById(ID)
    if (shown?.dataset.key === topic.id) patch(shown, content(topic))
  }
  redraw()
  try {
    current.found = await get('hot-keys', { topic: topic.name }, new AbortController().signal)
  } catch (error) {
    if (!(error instanceof RequestError)) reportError(error)
    current.error = error instanceof RequestError ? error.message : `The console cannot count the keys: ${error}.`
  }
  redraw()
}

/** @param {Topic} topic */
function content(topic) {
  const own = last?.topicId === topic.id ? last : null
  const isCounting = own !== null && !own.found && !own.error
  // A button that is `disabled` would lose the focus.
  const onclick = isCounting ? null : () => countKeys(topic)
  const attributes = { type: 'button', 'aria-disabled': isCounting && 'true', onclick }
  return [
    h('div', { class: 'toolbar' },
      h('button', attributes, isCounting ? 'Counting…' : own?.found ? 'Count again' : 'Find hot keys'),
      h('span', { class: 'soft' }, 'The keys with the most records or bytes among the newest records.')),
    own?.error && notice('bad', own.error),
    own?.found && result(topic, own.found, own.at),
  ]
}

/** @param {Topic} topic */
export function hotKeysSection(topic) {
  return section('Hot keys', h('div', { id: ID, 'data-key': topic.id }, content(topic)))
}
