// Who uses the cluster, or one topic.

import { get } from '../ui/api.js'
import { h } from '../ui/dom.js'
import { byteRate, count, duration, latency, number, percent, rate, UNKNOWN } from '../ui/format.js'
import { choiceOf, list, listParameters } from '../ui/table.js'
import { badge, heading, hint, name, panel, topicLink } from '../ui/widgets.js'

/** @import { Page } from '../console.js' */
/** @import { Gaps } from '../ui/gaps.js' */
/** @import { Column } from '../ui/table.js' */
/**
 * @typedef {object} Client
 * @property {string} user
 * @property {string} client_id
 * @property {string} software
 * @property {string} address
 * @property {number} connections
 * @property {number} bytes_in
 * @property {number} bytes_out
 * @property {number} requests_per_s
 * @property {number} errors
 * @property {{ name: string, age_ms: number } | null} last_error
 * @property {number} throttled_ms
 * @property {number} throttled_share
 * @property {number} timed_requests
 * @property {number} latency_mean_us
 * @property {number} latency_max_us
 * @property {{ topic: string, partition: number }[]} busiest_partitions
 * @property {boolean} lacks_partitions
 */
/** @typedef {Gaps & { total: number, matching: number, rows: Client[], is_own_only: boolean }} Clients */

/** @param {import('../ui/dom.js').Children} children */
function below(...children) {
  return h('div', { class: 'soft' }, children)
}

/** @type {Column<Client>[]} */
const COLUMNS = [
  {
    title: 'Client id', sort: 'client_id',
    cell: row => [name(row.client_id), Boolean(row.software) && below(name(row.software))],
  },
  {
    title: 'User', sort: 'user', kind: 'wide',
    cell: row => [
      name(row.user.replace(/^User:/, '')),
      below(name(row.address)),
      below(row.connections ? count(row.connections, 'connection') : 'gone'),
    ],
  },
  { title: 'In', sort: 'bytes_in', kind: 'number', cell: row => byteRate(row.bytes_in) },
  { title: 'Out', sort: 'bytes_out', kind: 'number', cell: row => byteRate(row.bytes_out) },
  { title: 'Requests', sort: 'requests', kind: 'number', cell: row => rate(row.requests_per_s) },
  {
    title: 'Latency', sort: 'latency', kind: 'number',
    cell: ({ timed_requests, latency_mean_us, latency_max_us }) =>
      timed_requests ? [latency(latency_mean_us), below(`max\u00a0${latency(latency_max_us)}`)] : UNKNOWN,
  },
  {
    title: 'Throttled', sort: 'throttled', kind: 'number',
    cell: ({ throttled_ms, throttled_share }) => [
      throttled_ms ? latency(1000 * throttled_ms) : UNKNOWN,
      throttled_share > 0 && below(badge(`now ${percent(throttled_share)}`, 'warning')),
    ],
  },
  {
    title: 'Errors', sort: 'errors',
    cell: ({ errors, last_error }) =>
      [number(errors), last_error && below(name(last_error.name), ` ${duration(last_error.age_ms)}\u00a0ago`)],
  },
  {
    title: 'Partitions', kind: 'wide',
    cell: row => [
      row.busiest_partitions.map(({ topic, partition }) => h('div', {}, topicLink(topic), `\u00a0${partition}`)),
      row.lacks_partitions ? below('some are not counted') : !row.busiest_partitions.length && UNKNOWN,
    ],
  },
]

/**
 * @param {URLSearchParams} query
 * @param {AbortSignal} signal
 * @param {string | null} topic
 * @returns {Promise<Clients>}
 */
export function getClients(query, signal, topic = null) {
  return get('clients', { ...listParameters(query), role: query.get('role'), topic }, signal)
}

/**
 * @param {URLSearchParams} query
 * @param {Clients} response
 * @param {string} none
 */
export function clientList(query, response, none) {
  return panel(
    list({
      query, response, noun: 'client', filter: 'client id, user, software or address', columns: COLUMNS, none,
      key: row => JSON.stringify([row.user, row.client_id, row.software, row.address]),
      defaultSort: 'busiest',
      choices: [choiceOf('role', ['producer', 'consumer'])],
    }),
    hint('Rates and latencies are of the last 5 to 10 s, and the latencies leave out fetches and joins.',
      ' Each client has its three busiest partitions.',
      response.is_own_only && ' You see only the clients of your own user: others need Describe on the cluster.'))
}

/** @type {Page} */
export async function clientsPage(query, signal) {
  const response = await getClients(query, signal)
  const content = [heading('Clients'), clientList(query, response, 'No client has connected in the last five minutes.')]
  return { title: 'Clients', content, responses: [response] }
}
