// Reads the records of a topic in one of three ways: a page at a time, as a live tail, or by a
// search. It holds what has been read, and draws nothing.

import { get, pause, RequestError } from '../ui/api.js'

/** @import { Parameters } from '../ui/address.js' */
/** @import { KafkaRecord } from './record.js' */
/** @typedef {Record<'bytes' | 'records' | 'matches' | 'offsets_done' | 'offsets_left', number>} Progress */
/** @typedef {{ partition: number, log_start: number, high_watermark: number, last_stable_offset: number }} Extent */

const TAIL_MS = 1000
/** Records that a tail or a search keeps; those that came first are dropped. */
export const KEPT_MAX = 300
/** A search pauses after this many matches. With its last step they fit into `KEPT_MAX`. */
const MATCHES_AT_ONCE = 100

export class Reading {
  /** @type {KafkaRecord[]} In the order in which they were read. */
  records = []
  /** @type {Set<KafkaRecord>} Those that the user has opened. They are never dropped. */
  opened = new Set()
  /** Records that were read and are no longer kept. */
  dropped = 0
  /** Offsets that a tail has left out because they arrived too fast. */
  skipped = 0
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
   * Replaces the records with a page.
   * @param {Parameters} start
   */
  page(start) {
    return this.#run(async signal => {
      const response = await get('browse', { ...this.#common, ...start }, signal)
      this.records = []
      this.unreadable = []
      this.opened.clear()
      this.#add(response)
      this.older = response.has_older ? response.older : null
      this.newer = response.has_newer ? response.newer : null
    })
  }

  /** Adds new records as they arrive, from where it last stopped. */
  tail() {
    return this.#run(async signal => {
      for (; !signal.aborted; await pause(TAIL_MS, signal)) {
        try {
          const start = this.newer ? { tail: this.newer } : { from: 'newest' }
          const response = await get('browse', { ...this.#common, ...start }, signal)
          this.#add(response)
          this.newer = response.newer
          this.skipped += response.skipped
          this.error = null
        } catch (error) {
          if (!(error instanceof RequestError && error.isTransient)) throw error
          this.error = error.message
        }
        this.#changed()
      }
    })
  }

  /**
   * Adds matches, from where it last stopped, until there are enough or the broker ends the search.
   * @param {string} text
   * @param {Parameters} start
   */
  search(text, start) {
    return this.#run(async signal => {
      this.outcome = null
      for (let found = 0; found < MATCHES_AT_ONCE && !this.outcome && !signal.aborted; await pause(0, signal)) {
        const from = this.newer ? { cursor: this.newer } : start
        const step = await get('search', { ...this.#common, text, ...from }, signal)
        this.#add(step)
        if (step.undecoded) {
          this.undecoded = { ...step.undecoded, records: step.undecoded.records + (this.undecoded?.records ?? 0) }
        }
        found += step.records.length
        this.progress = step.progress
        this.outcome = step.message
        this.newer = step.state === 'done' ? null : step.cursor
        this.#changed()
      }
    })
  }

  /** @param {any} response */
  #add({ records, problems, unreadable, partitions }) {
    const message = (/** @type {{ message: string }} */ entry) => entry.message
    const all = [...this.records, ...records]
    this.records = all.filter((record, index) => index >= all.length - KEPT_MAX || this.opened.has(record))
    this.dropped += all.length - this.records.length
    this.problems = problems.map(message)
    this.unreadable = [...this.unreadable, ...unreadable.map(message)].slice(-KEPT_MAX)
    this.partitions = partitions ?? []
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
