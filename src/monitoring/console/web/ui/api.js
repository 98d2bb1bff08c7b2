// Requests to the broker that served the page.

import { queryOf } from './address.js'
import { sentence } from './format.js'

/** @import { Parameters } from './address.js' */

/** Longer than the broker waits for other nodes, and shorter than it keeps a connection. */
const TIMEOUT_MS = 20_000

/** A request has failed. The message is a sentence for the user. */
export class RequestError extends Error {
  /**
   * @param {string} message
   * @param {number | null} status Null if there was no response.
   */
  constructor(message, status) {
    super(message)
    this.status = status
  }

  /** Whether the same request may succeed in a moment. */
  get isTransient() {
    return this.status === null || this.status >= 500 || this.status === 429
  }
}

/**
 * The JSON of a route under /console/.
 * @param {string} route
 * @param {Parameters} parameters
 * @param {AbortSignal} signal
 * @returns {Promise<any>}
 */
export async function get(route, parameters, signal) {
  const timeout = AbortSignal.timeout(TIMEOUT_MS)
  // `fetch` refuses a relative URL if the page's own has a user and a password in it.
  const url = new URL(`console/${route}?${queryOf(parameters)}`, location.origin + location.pathname)
  try {
    const response = await fetch(url, { signal: AbortSignal.any([signal, timeout]), cache: 'no-store' })
    if (response.ok) return await response.json()
    const reason = (await response.text()).trim() || `the broker has responded with status ${response.status}`
    throw new RequestError(sentence(reason), response.status)
  } catch (error) {
    if (signal.aborted || error instanceof RequestError) throw error
    const what = timeout.aborted ? `has not answered for ${TIMEOUT_MS / 1000} s` : 'does not answer'
    throw new RequestError(`The node at ${location.host} ${what}. Any other node shows the same cluster.`, null)
  }
}

/**
 * Like `get`, for a part that a page can do without: a failure becomes a warning.
 * @type {typeof get}
 */
export async function getOptional(route, parameters, signal) {
  try {
    return await get(route, parameters, signal)
  } catch (error) {
    if (!(error instanceof RequestError)) throw error
    return { warnings: [`The ${route} are not shown. ${error.message}`] }
  }
}

/**
 * Waits for some time, and then until the tab is visible: a hidden page asks for nothing.
 * @param {number} ms
 * @param {AbortSignal} signal Ends the wait early.
 */
export async function pause(ms, signal) {
  await event(AbortSignal.timeout(ms), 'abort', signal)
  while (document.hidden && !signal.aborted) await event(document, 'visibilitychange', signal)
}

/**
 * Waits for an event, or until `signal` is aborted.
 * @param {EventTarget} target
 * @param {string} type
 * @param {AbortSignal} signal
 * @returns {Promise<void>}
 */
function event(target, type, signal) {
  return new Promise(resolve => {
    const end = () => {
      target.removeEventListener(type, end)
      signal.removeEventListener('abort', end)
      resolve()
    }
    target.addEventListener(type, end)
    signal.addEventListener('abort', end)
    if (signal.aborted) end()
  })
}
