// The records of a topic: the form that chooses them, the state of the reading, and their list.
//
// The address has `partition`, `from` (newest, oldest, offset or time), `at`, `committed`, `tail`,
// and either the cursor `before` or `after` of a page, or `search` with `match` (text or key) and
// `partitioner`.

import { changed, go, href } from '../ui/address.js'
import { h } from '../ui/dom.js'
import { bytes, count, dateTime, number, percent, sentence } from '../ui/format.js'
import { patch } from '../ui/patch.js'
import { code, empty, hint, name, notice, options, panel } from '../ui/widgets.js'
import { isPaused, KEPT_MAX, Reading } from './reading.js'
import { recordItem, recordTitles } from './record.js'

/** @import { Parameters } from '../ui/address.js' */
/** @import { Child } from '../ui/dom.js' */
/**
 * @typedef {object} Wanted
 * @property {string} topic
 * @property {string | null} partition
 * @property {string} from
 * @property {string | null} at An offset, or a time in ms since the epoch.
 * @property {boolean} isCommitted
 * @property {string | null} search
 * @property {boolean} isKey Whether `search` is a whole key.
 * @property {string | null} partitioner
 * @property {Parameters | null} cursor Where a page is, once the user has left the first.
 * @property {boolean} isTail
 */

const STARTS = { newest: 'Newest', oldest: 'Oldest', offset: 'Offset', time: 'Time' }
const MATCHES = { text: 'Text anywhere', key: 'Whole key' }
const PARTITIONERS = {
  '': 'Unknown: read all', java: 'java (murmur2)', rdkafka: 'rdkafka (CRC-32)', sarama: 'sarama (FNV-1a)',
}
const HOUR_MS = 3_600_000
/** Messages about unreadable batches that are shown; the others are counted. */
const UNREADABLE_MAX = 3

/**
 * @param {URLSearchParams} query
 * @returns {Wanted}
 */
function wantedBy(query) {
  const search = query.get('search') || null
  const from = query.get('from') ?? 'newest'
  const way = ['before', 'after'].find(way => query.has(way))
  return {
    topic: query.get('name') ?? '',
    partition: query.get('partition')?.trim() || null,
    // A search runs forward.
    from: search && from === 'newest' ? 'oldest' : from,
    at: query.get('at')?.trim() ?? null,
    isCommitted: query.has('committed'),
    search,
    isKey: query.get('match') === 'key',
    partitioner: query.get('partitioner') || null,
    cursor: way ? { [way]: query.get(way) } : null,
    isTail: query.has('tail'),
  }
}

/**
 * Goes to the address of what the form says.
 * @param {SubmitEvent} event
 * @param {string} topic
 */
function submit(event, topic) {
  event.preventDefault()
  const fields = new FormData(/** @type {HTMLFormElement} */ (event.target), event.submitter)
  const value = (/** @type {string} */ field) => String(fields.get(field) ?? '').trim() || null
  const partition = value('partition')?.replaceAll(' ', '')
  // Spaces around a pasted text are a slip, but a text that has nothing else is meant.
  const search = value('search') ?? (String(fields.get('search')) || null)
  const match = search && value('match') === 'key' ? 'key' : null
  const common = { name: topic, partition, committed: value('committed'), search, match }
  if (fields.has('tail')) return go(href('topic/records', { ...common, tail: 1 }))
  const from = value('from')
  const at = from === 'time' ? new Date(value('time') ?? 0).getTime() : from === 'offset' ? value('offset') ?? 0 : null
  go(href('topic/records', { ...common, from, at, partitioner: match && !partition ? value('partitioner') : null }))
}

/** @param {Wanted} wanted */
function form({ topic, partition, from, at, isCommitted, search, isKey, partitioner }) {
  const field = (/** @type {string} */ label, /** @type {HTMLElement} */ control) =>
    h('label', { class: `for-${control.getAttribute('name')}` }, h('span', {}, label), control)
  const time = from === 'time' ? Number(at) : Date.now() - HOUR_MS
  return h('form', { class: 'panel records-form', autocomplete: 'off', onsubmit: event => submit(event, topic) },
    field('Partition', h('input', {
      name: 'partition', value: partition, placeholder: 'All', pattern: ' *(\\d+( *- *\\d+)?)? *',
      title: 'A number such as 3, or a range such as 0-9',
    })),
    field('Start at', h('select', { name: 'from' }, options(STARTS, from))),
    field('Offset', h('input', { name: 'offset', inputmode: 'numeric', value: from === 'offset' ? at : 0 })),
    field('Local time', h('input', {
      name: 'time', type: 'datetime-local', step: 1, value: dateTime(time).slice(0, 19).replace(' ', 'T'),
    })),
    field('Search', h('input', {
      name: 'search', type: 'search', value: search, placeholder: 'Text in keys, values or headers, or a key',
    })),
    field('Match', h('select', { name: 'match' }, options(MATCHES, isKey ? 'key' : 'text'))),
    field('Partitioner', h('select', {
      name: 'partitioner', title: 'With the partitioner of the producers, a search reads only the partition of the key',
    }, options(PARTITIONERS, partitioner))),
    h('div', { class: 'toolbar' },
      h('button', { class: 'primary' }, 'Show'),
      h('button', { name: 'tail', value: 1 }, 'Live tail'),
      h('label', {}, h('input', { name: 'committed', type: 'checkbox', value: 1, checked: isCommitted }),
        ' Committed only')))
}

/**
 * @param {string} text
 * @param {(() => void) | null} onclick Without it the button is there, but does nothing.
 */
function button(text, onclick) {
  // A button that is `disabled` would lose the focus.
  return h('button', { type: 'button', 'aria-disabled': !onclick && 'true', onclick }, text)
}

/** @param {Reading} reading */
function pageStatus(reading) {
  const { partitions, older, newer } = reading
  const [only] = partitions.length === 1 ? partitions : []
  const text = [
    reading.isRunning ? 'Loading…' : !reading.error && `${count(reading.records.length, 'record')}.`,
    reading.hasGrown && 'Newer ones have arrived.',
    only && only.high_watermark > only.log_start &&
      `The partition has offsets ${only.log_start} to ${only.high_watermark - 1}.`,
    only && only.last_stable_offset < only.high_watermark &&
      `A transaction is open from offset ${only.last_stable_offset}.`,
  ]
  return [
    h('span', { class: 'state' }, text.filter(Boolean).join(' ')),
    button('Older', older ? () => go(changed({ before: older, after: null })) : null),
    button('Newer', newer ? () => go(changed({ before: null, after: newer })) : null),
  ]
}

/**
 * @param {Reading} reading
 * @param {() => void} resume
 * @param {boolean} isSearching
 */
function tailStatus(reading, resume, isSearching) {
  const skipped = reading.skipped > 0 && ` ${count(reading.skipped, 'offset')} arrived too fast and were skipped.`
  if (!reading.isRunning) {
    return [h('span', { class: 'state' }, 'The tail is stopped.', skipped), button('Continue', resume)]
  }
  const trouble = [
    isPaused() && 'The tail is paused with the console.',
    reading.error && 'Not live: the tail keeps trying.',
    reading.problems.length > 0 && 'Not live in the partitions that are named above.',
  ].find(Boolean)
  const live = `Live: new ${isSearching ? 'matches' : 'records'} appear on top.`
  const state = h('span', { class: trouble ? 'state' : 'state live' }, trouble || live, skipped)
  return [state, button('Stop', () => reading.stop())]
}

/**
 * @param {Reading} reading
 * @param {() => void} resume
 */
function searchStatus(reading, resume) {
  const { progress, outcome, isRunning } = reading
  const offsets = progress ? progress.offsets_done + progress.offsets_left : 0
  const share = progress && (offsets ? progress.offsets_done / offsets : 1)
  const soFar = progress && `: ${count(progress.matches, 'match', 'matches')} in ` +
    `${count(progress.records, 'record')} (${bytes(progress.bytes)}), ${percent(share)} of the offsets`
  const isDone = outcome !== null && !reading.newer
  return [
    h('span', { class: 'state' }, outcome ? sentence(outcome) : [isRunning ? 'Searching' : 'Stopped', soFar, '.']),
    h('progress', { value: share ?? (!isRunning && 0), 'aria-label': 'Progress of the search' }),
    isRunning ? button('Stop', () => reading.stop()) : button('Continue', isDone ? null : resume),
  ]
}

/** @param {Reading} reading */
function notices({ error, problems, unreadable, undecoded, records, isNewTopic }) {
  const more = unreadable.length - UNREADABLE_MAX
  const unknown = records.filter(record => record.transaction === 'unknown').length
  return h('div', { class: 'notices', role: 'status' },
    error && notice('bad', error),
    isNewTopic && notice('warning', 'The topic was deleted and created again. These are records of the new one.'),
    [...problems, ...unreadable.slice(0, UNREADABLE_MAX)].map(message => notice('warning', sentence(message))),
    undecoded && notice('warning',
      `${count(undecoded.records, 'record')} could only be searched as bytes: `, name(undecoded.reason), '.'),
    unknown > 0 && notice('warning',
      `${count(unknown, 'record')} may be aborted without being marked. Choose "Committed only" to leave those out. `,
      'After an upgrade, the marks need ', code('millrace cluster upgrade'), '.'),
    more > 0 && notice('warning', `At least ${count(more, 'more batch', 'more batches')} cannot be read.`))
}

/**
 * What to say when there are no records to show.
 * @param {Wanted} wanted
 * @param {Reading} reading
 * @returns {Child}
 */
function nothing({ topic, from, search, isKey, isTail }, { isRunning, error, problems, older, newer }) {
  if (isTail) return isRunning && empty('Waiting for records.')
  if (isRunning || error || problems.length) return null
  if (search && isKey) return empty('No record that was read has the key ', name(search), '.')
  if (search) return empty('No record has matched. The search tells upper from lower case.')
  if (older || newer || from === 'offset' || from === 'time') return empty('No records here. Try another start.')
  return empty('There are no records. Write some with ', code(`millrace produce ${topic}`), '.')
}

/**
 * Shows records in `container`, and keeps them up to date until `signal` is aborted.
 * @param {HTMLElement} container
 * @param {URLSearchParams} query
 * @param {AbortSignal} signal
 */
export function showRecords(container, query, signal) {
  const wanted = wantedBy(query)
  const { topic, partition, from, at, search, isKey, isTail } = wanted
  const isolation = wanted.isCommitted ? 'read_committed' : null
  const reading = new Reading({ topic, partition, isolation }, signal, draw)
  /** @type {Parameters} */
  const start = from === 'offset' || from === 'time' ? { [from]: at ?? '' } : { from }
  /** @type {Parameters} */
  const sought = isKey ? { key: search, partitioner: wanted.partitioner } : { text: search, as_shown: 'true' }
  const read = () => {
    if (isTail) return reading.tail(search ? sought : null)
    return search ? reading.search(sought, start) : reading.page(wanted.cursor ?? start)
  }
  // The form is built once, since its default time would otherwise move on under the user's hands.
  // The results stay until they are drawn again, so that Older and Newer keep the focus.
  patch(container, [form(wanted), container.querySelector('.results') ?? h('div', { class: 'results' })])
  const shown = /** @type {Element} */ (container.lastElementChild)
  read()

  function draw() {
    if (signal.aborted) return
    const { records, opened } = reading
    const areAllOpen = records.length > 0 && records.every(record => opened.has(record))
    const setOpen = (/** @type {typeof records} */ some, /** @type {boolean} */ isOpen) => () => {
      for (const record of some) opened[isOpen ? 'add' : 'delete'](record)
      draw()
    }
    // A search reads one partition after the other.
    const byTime = search && !isTail ? records.toSorted((a, b) => a.timestamp - b.timestamp) : records
    const items = (isTail || from === 'newest' ? byTime.toReversed() : byTime).map(record => {
      const isOpen = opened.has(record)
      return recordItem(record, { topic, search: isKey ? null : search, isOpen, toggle: setOpen([record], !isOpen) })
    })
    patch(shown, [
      notices(reading),
      panel(
        h('div', { class: 'toolbar reading' },
          isTail ? tailStatus(reading, read, !!search) : search ? searchStatus(reading, read) : pageStatus(reading),
          button(areAllOpen ? 'Close all' : 'Open all', records.length ? setOpen(records, !areAllOpen) : null)),
        items.length
          ? h('div', { 'data-key': 'records' }, recordTitles(), h('ol', { class: 'records' }, items))
          : nothing(wanted, reading),
        reading.dropped > 0 &&
          hint(`The page keeps ${KEPT_MAX} records. ${number(reading.dropped)} earlier ones are no longer shown.`)),
    ])
  }
}
