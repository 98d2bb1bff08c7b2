// The cores of all nodes with the replicas on each, and the details of one node.

import { href } from '../ui/address.js'
import { get } from '../ui/api.js'
import { h } from '../ui/dom.js'
import { byteRate, bytes, count, duration, latency, number, percent, rate, sentence } from '../ui/format.js'
import { collect, historyChart, latencyChart, throughputChart } from '../ui/history.js'
import { table } from '../ui/table.js'
import { charts, empty, heading, hint, name, notice, section, tabs } from '../ui/widgets.js'

/** @import { Page } from '../console.js' */
/** @import { Value } from '../ui/format.js' */
/** @import { History } from '../ui/history.js' */
/** @import { Column } from '../ui/table.js' */
/** @typedef {{ p50: number, p99: number, p999: number } | null} Latency */
/**
 * @typedef {object} Core
 * @property {Value} busy
 * @property {string | null} offline
 * @property {number} replicas
 * @property {number} [leaders]
 * @property {string} [pinned]
 * @property {number} journal_used
 * @property {number} journal_size
 * @property {Latency} flush
 * @property {Value} bytes_in
 * @property {Value} bytes_out
 */
/**
 * @typedef {object} Replica
 * @property {string} topic
 * @property {number} partition
 * @property {number} core
 * @property {boolean} is_leader
 * @property {boolean} is_offline
 * @property {number} bytes
 * @property {Value} bytes_in
 * @property {Value} bytes_out
 */
/**
 * @typedef {object} Api
 * @property {string} api
 * @property {Value} rate
 * @property {Latency} latency
 * @property {number} count
 * @property {number} errors
 * @property {[name: string, count: number][]} error_names
 */
/**
 * @typedef {object} NodeReport
 * @property {number} node
 * @property {string} version
 * @property {number} uptime_s
 * @property {number} connections
 * @property {string} [io_driver]
 * @property {string} [io_driver_advice]
 * @property {(Core | null)[]} cores
 * @property {Replica[]} partitions
 * @property {number} partitions_left_out
 * @property {Api[]} requests
 * @property {Record<string, number>} shares
 * @property {[name: string, value: string][] | null} settings
 */

/** Shares of the busiest replica's traffic from which a square is drawn larger. */
const HOT = 0.3
const WARM = 0.02

const SHARE_EVENTS = {
  delivered: 'delivered', accepted: 'accepted', released: 'released', rejected: 'rejected', renewed: 'renewed',
  expired: 'lock expired', dead_letters: 'dead letter written',
}

/** @type {Column<Api>[]} */
const REQUEST_COLUMNS = [
  { title: 'API', cell: row => row.api },
  { title: 'p50', kind: 'number', cell: row => latency(row.latency?.p50) },
  { title: 'p99', kind: 'number', cell: row => latency(row.latency?.p99) },
  { title: 'p99.9', kind: 'number', cell: row => latency(row.latency?.p999) },
  { title: 'Rate', kind: 'number', cell: row => rate(row.rate) },
  { title: 'Since the start', kind: 'number', cell: row => number(row.count) },
  { title: 'Errors', kind: 'number', cell: row => number(row.errors) },
  {
    title: 'Kinds of errors', kind: 'wide',
    cell: row => row.error_names.map(([error, times]) => `${error} (${number(times)})`).join(', '),
  },
]

/** @param {Replica} replica */
function traffic(replica) {
  return (replica.bytes_in ?? 0) + (replica.bytes_out ?? 0)
}

/**
 * @param {Replica} replica
 * @param {number} mostTraffic
 */
function square(replica, mostTraffic) {
  const { topic, partition } = replica
  const share = mostTraffic ? traffic(replica) / mostTraffic : 0
  const heat = share > HOT ? 'hot' : share > WARM ? 'warm' : ''
  const rates = `in ${byteRate(replica.bytes_in)}, out ${byteRate(replica.bytes_out)}`
  const trouble = replica.is_offline ? ', damaged or offline' : ''
  return h('a', {
    href: href('topic/records', { name: topic, partition }),
    title: `${topic}-${partition}: ${rates}, ${bytes(replica.bytes)}${trouble}`,
    class: [heat, replica.is_leader && 'leads', replica.is_offline && 'offline'].filter(Boolean).join(' '),
    // Thousands of idle replicas would trap the Tab key. The list of topics leads to them, too.
    tabindex: !heat && -1,
    'data-key': `${topic} ${partition}`,
  })
}

/** @param {string[]} texts */
function facts(...texts) {
  return h('p', { class: 'facts hint' }, texts.map(text => h('span', {}, text)))
}

/**
 * @param {Core | null} core
 * @param {number} index
 * @param {HTMLElement[]} squares
 */
function coreColumn(core, index, squares) {
  if (!core || core.offline) {
    const reason = sentence(core?.offline ?? 'it does not answer')
    return h('div', { class: 'core' }, h('h3', {}, `Core ${index}`), notice('bad', reason))
  }
  return h('div', { class: 'core' },
    h('h3', {}, `Core ${index}`, h('span', {}, `${percent(core.busy)} busy`)),
    h('meter', { low: 0.85, high: 0.95, optimum: 0, value: core.busy ?? 0, 'aria-label': `Load of core ${index}` }),
    facts(...core.pinned === undefined ? [] : [`reserved for ${core.pinned}`], count(core.replicas, 'replica'),
      ...core.leaders === undefined ? [] : [count(core.leaders, 'leader')],
      `in ${byteRate(core.bytes_in)}`, `out ${byteRate(core.bytes_out)}`,
      `flush p99 ${latency(core.flush?.p99)}`, `journal ${percent(core.journal_used / core.journal_size)}`),
    h('div', { class: 'cells' }, squares))
}

/**
 * @param {NodeReport} node
 * @param {number} mostTraffic
 */
function coreMap(node, mostTraffic) {
  const squares = (/** @type {number} */ core) =>
    node.partitions.filter(replica => replica.core === core).map(replica => square(replica, mostTraffic))
  return section(`Node ${node.node}`,
    hint(`version ${node.version}, up for ${duration(node.uptime_s * 1000)}, ${count(node.connections, 'connection')}`),
    node.io_driver !== undefined &&
      hint(`I/O driver ${node.io_driver}${node.io_driver_advice ? `: ${node.io_driver_advice}` : ''}`),
    h('div', { class: 'cores' }, node.cores.map((core, index) => coreColumn(core, index, squares(index)))),
    node.partitions_left_out > 0 &&
      hint(`${count(node.partitions_left_out, 'replica')} with little traffic are not shown.`))
}

/**
 * @param {NodeReport} node
 * @param {number} time
 */
function shareTotals({ node, shares }, time) {
  const { times, columns } = collect(`shares ${node}`, time, shares)
  const seconds = (time - (times.at(-2) ?? time)) / 1000
  const perSecond = (/** @type {string} */ event) => {
    const before = columns[event].at(-2)
    return seconds && before != null ? Math.max(0, shares[event] - before) / seconds : null
  }
  /** @type {Column<[event: string, text: string]>[]} */
  const titles = [
    { title: 'Records', cell: ([, text]) => text },
    { title: 'Rate', kind: 'number', cell: ([event]) => rate(perSecond(event)) },
    {
      title: 'Since the start', kind: 'number',
      cell: ([event]) => number(shares[event]),
    },
  ]
  return section('Share groups',
    hint(`In the partitions that this node leads. Locked now: ${number(shares.locked)}.`),
    table(titles, Object.entries(SHARE_EVENTS), ([event]) => event))
}

/** @param {NodeReport} node */
function givenSettings({ settings }) {
  if (!settings) {
    return empty('To see these, you must log in if clients must, and an ACL must allow you to describe the ',
      'settings of the cluster.')
  }
  if (!settings.length) return empty('All settings have their defaults.')
  /** @type {Column<string[]>[]} */
  const columns = [
    { title: 'Setting', cell: ([setting]) => name(setting) },
    { title: 'Value', kind: 'wide', cell: ([, value]) => name(value) },
  ]
  return table(columns, settings, ([setting]) => setting)
}

/**
 * @param {NodeReport} node
 * @param {History | undefined} history
 * @param {number} time
 */
function details(node, history, time) {
  // By rate the order would change with every refresh.
  const requests = node.requests.toSorted((a, b) => b.count - a.count)
  return [
    history && charts(throughputChart(history), latencyChart(history, 'produce'),
      historyChart('Load', history, { busy: 'Busy' }, percent, { finest: 0.01 })),
    section('Requests',
      requests.length ? table(REQUEST_COLUMNS, requests, row => row.api) : empty('No client has sent a request yet.')),
    node.shares.delivered > 0 && shareTotals(node, time),
    section('Settings that were given', givenSettings(node)),
  ]
}

/** @type {Page} */
export async function coresPage(query, signal) {
  const chosen = query.get('node')
  const [response, past] = await Promise.all([get('cores', { node: chosen }, signal), get('history', {}, signal)])
  /** @type {NodeReport[]} */
  const nodes = response.nodes
  /** @type {number[]} */
  const ids = [...past.nodes, ...past.unanswered].map(({ node }) => node).sort((a, b) => a - b)
  const only = (chosen !== null || ids.length === 1) && nodes[0]
  const columns = only && past.nodes.find((/** @type {{ node: number }} */ { node }) => node === only.node)
  const mostTraffic = nodes.flatMap(node => node.partitions).reduce((most, one) => Math.max(most, traffic(one)), 0)
  const content = [
    heading('Cores'),
    ids.length > 1 && tabs('Nodes', [
      ['All nodes', href('cores'), chosen === null],
      ...ids.map(node => /** @type {const} */ ([`Node ${node}`, href('cores', { node }), String(node) === chosen])),
    ]),
    nodes.length
      ? hint('Each square is a replica: larger and stronger with its traffic, and outlined if it is the leader. ',
        'Select one to see its records.', !only && ' Select a node to see its requests and settings.')
      : empty('The cores of this node are shown when it answers again.'),
    nodes.map(node => coreMap(node, mostTraffic)),
    only && details(only, columns && { times: past.times, columns }, response.at_ms),
  ]
  return { title: chosen === null ? 'Cores' : `Node ${chosen}`, content, responses: [response] }
}
