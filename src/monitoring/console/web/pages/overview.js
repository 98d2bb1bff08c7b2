// The whole cluster at a glance: what needs attention, its traffic, its nodes and lagging groups.

import { href } from '../ui/address.js'
import { get, getOptional } from '../ui/api.js'
import { h } from '../ui/dom.js'
import { byteRate, bytes, count, duration, latency, number, percent, rate, sentence, UNKNOWN } from '../ui/format.js'
import { lagChart, latencyChart, recordsChart, requestsChart, throughputChart } from '../ui/history.js'
import { table } from '../ui/table.js'
import {
  badge, charts, code, figures, heading, hint, name, nodeLink, notice, section, soft, withCode,
} from '../ui/widgets.js'
import { GROUP_COLUMNS } from './groups.js'
import { noTopics } from './topics.js'

/** @import { Page } from '../console.js' */
/** @import { Value } from '../ui/format.js' */
/** @import { Column } from '../ui/table.js' */
/**
 * @typedef {object} ClusterNode
 * @property {number} id
 * @property {string | null} rack
 * @property {string | null} address
 * @property {'up' | 'down' | 'unanswered'} state
 * @property {boolean | null} is_voter
 * @property {number} leads
 * @property {number} replicas
 * @property {Value} uptime_s
 * @property {Value} busy
 * @property {Value} bytes
 * @property {Value} bytes_in
 * @property {Value} bytes_out
 */

const LAGGING_GROUPS = 5
/** The columns for a viewer who may not describe the cluster. */
const OPEN_COLUMNS = ['Node', 'State', 'Rack', 'Leads', 'Size']
const NODE_STATES = {
  up: () => badge('up', 'good'),
  down: () => badge('down', 'bad'),
  unanswered: () => badge('no answer', 'warning'),
}

/**
 * @param {{ me: number, quorum_leader: Value, viewer: { sees_nodes: boolean } }} cluster
 * @returns {Column<ClusterNode>[]}
 */
function nodeColumns({ me, quorum_leader, viewer }) {
  const label = viewer.sees_nodes ? nodeLink : (/** @type {number} */ id) => `Node\u00a0${id}`
  /** @type {Column<ClusterNode>[]} */
  const columns = [
    { title: 'Node', cell: node => [label(node.id), node.id === me && soft('\u00a0(this\u00a0one)')] },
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
  return columns.filter(column => viewer.sees_nodes || OPEN_COLUMNS.includes(column.title))
}

/** @param {{ problems: string[], offline: number, under_min_isr: number, under_replicated: number }} cluster */
function problems({ problems, offline, under_min_isr, under_replicated }) {
  const [sort] = Object.entries({ offline, under_min_isr, under_replicated }).find(([, any]) => any > 0) ?? []
  const affected = href('topics', { affected: 'true', sort, order: 'desc' })
  return problems.length > 0 && h('div', { class: 'notice bad', id: 'problems', 'data-key': 'problems' },
    h('h2', {}, 'Needs attention'),
    h('ul', {}, problems.map(problem => h('li', {}, withCode(sentence(problem))))),
    sort && h('p', {}, h('a', { href: affected }, 'Show the affected topics')))
}

/**
 * @param {{
 *   nodes: ClusterNode[],
 *   survival_summary: string,
 *   survives: { obstacles: { problem: string, remedy: string }[], obstacle_count: number, hidden_obstacles: number },
 * }} cluster
 */
function survival({ nodes, survival_summary, survives }) {
  if (nodes.length === 1 || survives.obstacle_count === 0) return hint(sentence(survival_summary))
  const hidden = survives.hidden_obstacles
  const more = survives.obstacle_count - survives.obstacles.length - hidden
  const reasons = [
    ...survives.obstacles.map(({ problem, remedy }) => withCode(sentence(`${problem}: ${remedy}`))),
    hidden > 0 && [
      `Topics that you may not see have ${count(hidden, 'obstacle')}: ask an administrator to run `,
      code('millrace cluster status'), '.',
    ],
    more > 0 && `The list leaves out ${count(more, 'further obstacle')} until these are removed.`,
  ]
  return h('div', { class: 'notice warning', id: 'survival', 'data-key': 'survival' },
    h('h2', {}, sentence(survival_summary)),
    h('ul', {}, reasons.map(reason => reason && h('li', {}, reason))))
}

/** @param {{ topics: number, viewer: { is_restricted: boolean } }} cluster */
function firstStep({ topics, viewer }) {
  const next = [' Then write to it with ', code('echo hello | millrace produce NAME'), '.']
  return topics === 0 && notice('neutral', noTopics(viewer.is_restricted), !viewer.is_restricted && next)
}

/** @param {{ principal: string, is_restricted: boolean, sees_nodes: boolean }} viewer */
function restriction({ principal, is_restricted, sees_nodes }) {
  return is_restricted && hint('You see what ACLs allow ', name(principal), ' to see.',
    !sees_nodes && ' The load and the faults of the nodes need the right to describe the cluster.')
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
  /** @type {Parameters<typeof figures>[0]} */
  const traffic = [
    ['In', byteRate(cluster.bytes_in), `records: ${rate(cluster.records_in)}`],
    ['Out', byteRate(cluster.bytes_out), count(cluster.connections, 'connection')],
    ['Produce p99', latency(cluster.produce?.p99), `p50: ${latency(cluster.produce?.p50)}`],
  ]
  return figures([
    ['Nodes up', `${up} of ${nodes.length}`, cluster.racks.length > 0 && `in ${count(cluster.racks.length, 'rack')}`],
    ['Topics', number(cluster.topics), count(cluster.partitions, 'partition')],
    ['On disk', bytes(cluster.bytes), 'with all replicas'],
    ...cluster.viewer.sees_nodes ? traffic : [],
  ])
}

/** @type {Page} */
export async function overviewPage(_query, signal) {
  const overview = get('overview', {}, signal)
  const [cluster, past, groups] = await Promise.all([
    overview,
    // A refusal at each refresh would fill the audit log.
    overview.then(({ viewer }) => viewer.sees_nodes ? get('history', {}, signal) : null),
    getOptional('groups', { sort: 'lag', order: 'desc', limit: LAGGING_GROUPS }, signal),
  ])
  const history = past && { times: past.times, columns: past.cluster }
  const verdict = cluster.viewer.sees_nodes ? badge('healthy', 'good') : badge('no problems that you may see')
  const lagging = groups.rows?.filter((/** @type {{ lag: Value }} */ group) => group.lag) ?? []
  const content = [
    heading('Overview', !cluster.problems.length && verdict,
      soft('cluster ', name(cluster.cluster_id), `, version ${cluster.version}`)),
    restriction(cluster.viewer),
    problems(cluster),
    cluster.survives && survival(cluster),
    firstStep(cluster),
    setAside(cluster.set_aside),
    totals(cluster),
    charts(history && [throughputChart(history), latencyChart(history, 'produce')],
      groups.rows && (history || groups.total > 0) && lagChart('Lag of all groups', 'cluster', groups)),
    section('Nodes', table(nodeColumns(cluster), cluster.nodes, node => node.id)),
    lagging.length > 0 && section('Groups with the most lag', table(GROUP_COLUMNS, lagging, group => group.id)),
    history && charts(recordsChart(history), latencyChart(history, 'fetch'), requestsChart(history)),
  ]
  return { title: 'Overview', content, responses: [cluster, past ?? {}, groups] }
}
