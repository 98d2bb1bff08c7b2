// Reads the records of a topic in one of three ways: a page at a time, as a live tail, or by a
// search. It holds what has been read, and draws nothing.

import { get, pause, RequestError } from '../ui/api.js'
import { byId } from '../ui/dom.js'

/** @import { Parameters } from '../ui/address.js' */
/** @import { KafkaRecord } from './record.js' */
/** @typedef {Record<'bytes' | 'records' | 'matches' | 'offsets_done' | 'offsets_left', number>} Progress */
/** @typedef {{ partition: number, log_start: number, high_watermark: number, last_stable_offset: number }} Extent */

const TAIL_MS = 1000
/** Time between two looks for records after the last page. */
const NEWER_MS = 2000
/** The most records that the broker puts into a response. */
const PAGE_MAX = 200
/** A tail begins with this many records; one that searches, with as many of each partition. */
const RECENT = 50
/** Records that a tail or a search keeps; those that came first are dropped. */
export const KEPT_MAX = 300
/** A search pauses after this many matches. With its last step they fit into `KEPT_MAX`. */
const MATCHES_AT_ONCE = 100

/** Whether the user has paused the console. */
export function isPaused() {
  return byId('refresh').hasAttribute('data-paused')
}

/**
 * Whether a request may succeed later, also once its topic has been created again.
 * @param {unknown} error
 * @returns {error is RequestError}
 */
function mayPass(error) {
  return error instanceof RequestError && (error.isTransient || error.status === 404)
}

/**
 * Whether the broker refuses a request with its own cursor, which is then that of a deleted topic.
 * @param {unknown} error
 */
function isStale(error) {
  return error instanceof RequestError && error.status === 400
}

export class Reading {
  /** @type {KafkaRecord[]} In the order in which they were read. */
  records = []
  /** @type {Set<KafkaRecord>} Those that the user has opened. They are never dropped. */
  opened = new Set()
  /** Records that were read and are no longer kept. */
  dropped = 0
  /** Offsets that a tail has left out because they arrived too fast. */
  skipped = 0
  /** Whether records have arrived after a page that was the last. */
  hasGrown = false
  /** Whether the topic was deleted and created again during a tail or a search. */
  isNewTopic = false
  /** @type {string[]} Partitions that cannot be read now. */
  problems = []
  /** @type {string[]} Batches that cannot be read. */
  unreadable = []
  /** @type {{ records: number, reason: string } | null} Those that a search has seen only as bytes. */
  undecoded = null
  /** @type {Extent[]} */
  partitions = []
  /** @type {string | null} The cursor of the page before this one, if there is one. */
  older = null
  /** @type {string | null} The cursor of the page after this one, or of the rest of a search. */
  newer = null
  /** @type {Progress | null} */
  progress = null
  /** @type {string | null} How a search has ended. */
  outcome = null
  /** @type {string | null} */
  error = null

  /** @type {AbortController | null} */
  #job = null
  #common
  #left
  #changed

  /**
   * @param {Parameters} common The topic, its partitions and the isolation level.
   * @param {AbortSignal} left Aborted when the user leaves.
   * @param {() => void} changed
   */
  constructor(common, left, changed) {
    this.#common = common
    this.#left = left
    this.#changed = changed
  }

  get isRunning() {
    return this.#job !== null
  }

  stop() {
    this.#job?.abort()
    this.#job = null
    this.#changed()
  }

  /**
   * Shows a page. If no records follow it, waits for some.
   * @param {Parameters} start
   */
  page(start) {
    return this.#run(async signal => {
      const response = await get('browse', { ...this.#common, ...start }, signal)
      this.#clear()
      this.#add(response)
      this.older = response.has_older ? response.older : null
      this.newer = response.has_newer ? response.newer : null
      if (!response.has_newer) this.#awaitNewer(response.newer, start)
    })
  }

  /**
   * Offers the next page once there is one. An empty page, or one of a deleted topic, is read again.
   * @param {string} cursor
   * @param {Parameters} start
   */
  async #awaitNewer(cursor, start) {
    const signal = this.#left
    for (await pause(NEWER_MS, signal); !signal.aborted; await pause(NEWER_MS, signal)) {
      if (isPaused()) continue
      try {
        const next = await get('browse', { ...this.#common, after: cursor, limit: 1 }, signal)
        if (!next.records.length && !next.unreadable.length) continue
        if (!this.records.length && !start.before) return this.page(start)
        this.newer = cursor
        this.hasGrown = true
        return this.#changed()
      } catch (error) {
        if (isStale(error)) return this.page(start)
        // The page around the records reports a node or a topic that is gone.
        if (!mayPass(error)) return
      }
    }
  }

  /**
   * Adds new records as they arrive, from where it last stopped.
   * @param {Parameters | null} sought What they must have, as for a search.
   */
  tail(sought) {
    return this.#run(async signal => {
      while (!signal.aborted) {
        let isBehind = false
        try {
          if (!isPaused()) isBehind = await this.#tailStep(sought, signal)
        } catch (error) {
          if (!mayPass(error)) throw error
          this.error = error.message
        }
        this.#changed()
        await pause(isBehind ? 0 : TAIL_MS, signal)
      }
    })
  }

  /**
   * @param {Parameters | null} sought
   * @param {AbortSignal} signal
   * @returns {Promise<boolean>} Whether there is more to read at once.
   */
  async #tailStep(sought, signal) {
    const response = sought
      ? await this.#resume('search', { ...sought, limit: PAGE_MAX }, 'cursor', { last: RECENT }, signal)
      : await this.#resume('browse', { limit: this.newer ? PAGE_MAX : RECENT }, 'tail', { from: 'newest' }, signal)
    this.#add(response)
    this.newer = response.newer ?? response.cursor
    this.skipped += response.skipped ?? 0
    this.error = null
    return response.state === 'running'
  }

  /**
   * Adds matches, from where it last stopped, until there are enough or the broker ends the search.
   * @param {Parameters} sought A text or a key.
   * @param {Parameters} start
   */
  search(sought, start) {
    return this.#run(async signal => {
      this.outcome = null
      for (let found = 0; found < MATCHES_AT_ONCE && !this.outcome && !signal.aborted; await pause(0, signal)) {
        const step = await this.#resume('search', sought, 'cursor', start, signal)
        this.#add(step)
        found += step.records.length
        this.progress = step.progress
        this.outcome = step.message
        this.newer = step.state === 'done' ? null : step.cursor
        this.#changed()
      }
    })
  }

  /**
   * Asks from where the last response has ended. Without one, or in a topic that has been created
   * again since, it begins at `start`.
   * @param {string} route
   * @param {Parameters} parameters
   * @param {string} cursor The parameter for the cursor.
   * @param {Parameters} start
   * @param {AbortSignal} signal
   */
  async #resume(route, parameters, cursor, start, signal) {
    const from = (/** @type {Parameters} */ place) => get(route, { ...this.#common, ...parameters, ...place }, signal)
    if (!this.newer) return from(start)
    try {
      return await from({ [cursor]: this.newer })
    } catch (error) {
      if (!isStale(error)) throw error
    }
    // This fails, too, unless the cursor was to blame.
    const response = await from(start)
    this.#clear()
    this.isNewTopic = true
    return response
  }

  #clear() {
    this.records = []
    this.opened.clear()
    this.dropped = 0
    this.skipped = 0
    this.unreadable = []
    this.undecoded = null
  }

  /** @param {any} response */
  #add({ records, problems, unreadable, partitions, undecoded }) {
    const message = (/** @type {{ message: string }} */ entry) => entry.message
    const all = [...this.records, ...records]
    this.records = all.filter((record, index) => index >= all.length - KEPT_MAX || this.opened.has(record))
    this.dropped += all.length - this.records.length
    this.problems = problems.map(message)
    this.unreadable = [...this.unreadable, ...unreadable.map(message)].slice(-KEPT_MAX)
    this.partitions = partitions ?? []
    if (undecoded) this.undecoded = { ...undecoded, records: undecoded.records + (this.undecoded?.records ?? 0) }
  }

  /**
   * Runs a job in place of the one before it.
   * @param {(signal: AbortSignal) => Promise<void>} work
   */
  async #run(work) {
    this.#job?.abort()
    const job = this.#job = new AbortController()
    const signal = AbortSignal.any([job.signal, this.#left])
    this.error = null
    this.#changed()
    try {
      await work(signal)
    } catch (error) {
      if (signal.aborted) return
      if (!(error instanceof RequestError)) reportError(error)
      this.error = error instanceof RequestError ? error.message : `The console cannot read the records: ${error}.`
    }
    if (!signal.aborted) this.stop()
  }
}
