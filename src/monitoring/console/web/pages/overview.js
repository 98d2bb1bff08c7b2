// The whole cluster at a glance: what needs attention, its traffic, its nodes and lagging groups.

import { href } from '../ui/address.js'
import { get, getOptional } from '../ui/api.js'
import { h } from '../ui/dom.js'
import { byteRate, bytes, count, duration, latency, number, percent, rate, sentence, UNKNOWN } from '../ui/format.js'
import { lagChart, latencyChart, recordsChart, requestsChart, throughputChart } from '../ui/history.js'
import { table } from '../ui/table.js'
import { badge, charts, figures, heading, hint, name, nodeLink, section, soft } from '../ui/widgets.js'
import { GROUP_COLUMNS } from './groups.js'

/** @import { Page } from '../console.js' */
/** @import { Value } from '../ui/format.js' */
/** @import { Column } from '../ui/table.js' */
/**
 * @typedef {object} ClusterNode
 * @property {number} id
 * @property {string | null} rack
 * @property {string} address
 * @property {'up' | 'down' | 'unanswered'} state
 * @property {boolean} is_voter
 * @property {number} leads
 * @property {number} replicas
 * @property {Value} uptime_s
 * @property {Value} busy
 * @property {Value} bytes
 * @property {Value} bytes_in
 * @property {Value} bytes_out
 */

const LAGGING_GROUPS = 5
const NODE_STATES = {
  up: () => badge('up', 'good'),
  down: () => badge('down', 'bad'),
  unanswered: () => badge('no answer', 'warning'),
}

/**
 * @param {{ me: number, quorum_leader: Value }} cluster
 * @returns {Column<ClusterNode>[]}
 */
function nodeColumns({ me, quorum_leader }) {
  return [
    { title: 'Node', cell: node => [nodeLink(node.id), node.id === me && soft('\u00a0(this\u00a0one)')] },
    { title: 'State', cell: node => NODE_STATES[node.state]() },
    { title: 'Rack', cell: node => name(node.rack) },
    { title: 'Quorum', cell: node => node.id === quorum_leader ? 'leader' : node.is_voter ? 'voter' : 'observer' },
    { title: 'Address', kind: 'wide', cell: node => name(node.address) },
    { title: 'Leads', kind: 'number', cell: node => `${number(node.leads)} of ${number(node.replicas)}` },
    { title: 'Size', kind: 'number', cell: node => bytes(node.bytes) },
    { title: 'Busy', kind: 'number', cell: node => percent(node.busy) },
    { title: 'In', kind: 'number', cell: node => byteRate(node.bytes_in) },
    { title: 'Out', kind: 'number', cell: node => byteRate(node.bytes_out) },
    { title: 'Up for', kind: 'number', cell: node => node.uptime_s == null ? UNKNOWN : duration(node.uptime_s * 1000) },
  ]
}

/** @param {{ problems: string[], offline: number, under_replicated: number }} cluster */
function problems({ problems, offline, under_replicated }) {
  const sort = offline ? 'offline' : under_replicated ? 'under_replicated' : null
  return problems.length > 0 && h('div', { class: 'notice bad', id: 'problems', 'data-key': 'problems' },
    h('h2', {}, 'Needs attention'),
    h('ul', {}, problems.map(problem => h('li', {}, sentence(problem)))),
    sort && h('p', {}, h('a', { href: href('topics', { sort, order: 'desc' }) }, 'Show the affected topics')))
}

/**
 * @param {{
 *   nodes: ClusterNode[],
 *   survival_summary: string,
 *   survives: { obstacles: { problem: string, remedy: string }[], obstacle_count: number },
 * }} cluster
 */
function survival({ nodes, survival_summary, survives }) {
  if (nodes.length === 1 || survives.obstacle_count === 0) return hint(sentence(survival_summary))
  const more = survives.obstacle_count - survives.obstacles.length
  return h('div', { class: 'notice warning', id: 'survival', 'data-key': 'survival' },
    h('h2', {}, sentence(survival_summary)),
    h('ul', {}, survives.obstacles.map(({ problem, remedy }) => h('li', {}, sentence(`${problem}: ${remedy}`)))),
    more > 0 && h('p', {}, `Not shown: ${count(more, 'reason')}.`))
}

/**
 * @typedef {object} SetAsideEntry
 * @property {number} node
 * @property {string} topic
 * @property {number} partition
 * @property {number} first_offset
 * @property {number} last_offset
 * @property {number} bytes
 * @property {string} path
 */

/** @type {Column<SetAsideEntry>[]} */
const SET_ASIDE_COLUMNS = [
  { title: 'Node', cell: entry => nodeLink(entry.node) },
  { title: 'Partition', cell: entry => name(`${entry.topic}-${entry.partition}`) },
  { title: 'Offsets', kind: 'number', cell: entry => `${entry.first_offset}-${entry.last_offset}` },
  { title: 'Size', kind: 'number', cell: entry => bytes(entry.bytes) },
  { title: 'Entry', kind: 'wide', cell: entry => name(entry.path) },
]

/** @param {SetAsideEntry[]} entries */
function setAside(entries) {
  return entries.length > 0 && section('Records that are set aside',
    table(SET_ASIDE_COLUMNS, entries, entry => `${entry.node}/${entry.path}`),
    hint('The command ', name('millrace set-aside'), ' lists all entries, shows their records and dismisses them.'))
}

/** @param {any} cluster */
function totals(cluster) {
  /** @type {ClusterNode[]} */
  const nodes = cluster.nodes
  const up = nodes.filter(node => node.state === 'up').length
  return figures([
    ['Nodes up', `${up} of ${nodes.length}`, cluster.racks.length > 0 && `in ${count(cluster.racks.length, 'rack')}`],
    ['Topics', number(cluster.topics), count(cluster.partitions, 'partition')],
    ['On disk', bytes(cluster.bytes), 'with all replicas'],
    ['In', byteRate(cluster.bytes_in), `records: ${rate(cluster.records_in)}`],
    ['Out', byteRate(cluster.bytes_out), count(cluster.connections, 'connection')],
    ['Produce p99', latency(cluster.produce?.p99), `p50: ${latency(cluster.produce?.p50)}`],
  ])
}

/** @type {Page} */
export async function overviewPage(_query, signal) {
  const [cluster, past, groups] = await Promise.all([
    get('overview', {}, signal),
    get('history', {}, signal),
    getOptional('groups', { sort: 'lag', order: 'desc', limit: LAGGING_GROUPS }, signal),
  ])
  const history = { times: past.times, columns: past.cluster }
  const lagging = groups.rows?.filter((/** @type {{ lag: Value }} */ group) => group.lag) ?? []
  const content = [
    heading('Overview', !cluster.problems.length && badge('healthy', 'good'),
      soft('cluster ', name(cluster.cluster_id), `, version ${cluster.version}`)),
    cluster.viewer.is_restricted && hint('You see what ACLs allow ', name(cluster.viewer.principal), ' to see.'),
    problems(cluster),
    survival(cluster),
    setAside(cluster.set_aside),
    totals(cluster),
    charts(throughputChart(history), latencyChart(history, 'produce'),
      groups.rows && lagChart('Lag of all groups', 'cluster', groups)),
    section('Nodes', table(nodeColumns(cluster), cluster.nodes, node => node.id)),
    lagging.length > 0 && section('Groups with the most lag', table(GROUP_COLUMNS, lagging, group => group.id)),
    charts(recordsChart(history), latencyChart(history, 'fetch'), requestsChart(history)),
  ]
  return { title: 'Overview', content, responses: [cluster, past, groups] }
}
