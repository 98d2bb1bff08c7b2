// One topic, in five tabs: its partitions, records, clients, groups and settings.

import { href } from '../ui/address.js'
import { get } from '../ui/api.js'
import { h } from '../ui/dom.js'
import { atLeast, byteRate, bytes, count, duration, number, plain, sentence } from '../ui/format.js'
import { collect, recordsChart, throughputChart } from '../ui/history.js'
import { list, listParameters, table } from '../ui/table.js'
import {
  badge, charts, code, empty, figures, heading, hint, name, nodeLink, notice, panel, soft, tabs, withCode,
} from '../ui/widgets.js'
import { clientList, getClients } from './clients.js'
import { getGroups, groupList } from './groups.js'
import { hotKeysSection } from './hot_keys.js'
import { uploadLag } from './topics.js'

/** @import { Page, View } from '../console.js' */
/** @import { Child } from '../ui/dom.js' */
/** @import { Value } from '../ui/format.js' */
/** @import { Gaps } from '../ui/gaps.js' */
/** @import { Column } from '../ui/table.js' */
/**
 * @typedef {object} Replica
 * @property {number} node
 * @property {boolean} is_in_sync
 * @property {'adding' | 'removing' | null} reassignment
 * @property {Value} core
 * @property {Value} bytes
 * @property {Value} log_end
 * @property {boolean | null} is_offline
 */
/**
 * @typedef {object} Partition
 * @property {number} partition
 * @property {Value} leader
 * @property {boolean} is_under_min_isr
 * @property {Value} log_start
 * @property {Value} high_watermark
 * @property {Value} bytes
 * @property {Value} bytes_in
 * @property {Value} bytes_out
 * @property {Replica[]} replicas
 * @property {number} [local_start] This and the next are there if the topic is tiered or backed up.
 * @property {number} [remote_bytes]
 * @property {number} [upload_lag_ms]
 * @property {string | null} [upload_problem]
 */
/**
 * @typedef {object} Setting
 * @property {string} name
 * @property {string | null} value
 * @property {string | null} readable
 * @property {boolean} is_secret
 * @property {string} doc
 * @property {string} source
 */

const TABS = {
  topic: 'Partitions', 'topic/records': 'Records', 'topic/clients': 'Clients', 'topic/groups': 'Groups',
  'topic/settings': 'Settings',
}

/** @type {Column<Setting>[]} */
const SETTING_COLUMNS = [
  { title: 'Setting', cell: setting => [name(setting.name), hint(withCode(setting.doc))] },
  {
    title: 'Value', kind: 'wide',
    cell: ({ value, readable, is_secret }) =>
      is_secret ? soft('secret') : [name(value), readable && soft(` (${readable})`)],
  },
  { title: 'Source', cell: ({ source }) => source === 'default' ? soft(source) : badge(source, 'good') },
]

/** @type {Column<Partition>[]} */
const TIER_COLUMNS = [
  { title: 'Local start', kind: 'number', cell: row => plain(row.local_start) },
  { title: 'In store', sort: 'remote_bytes', kind: 'number', cell: row => bytes(row.remote_bytes) },
  { title: 'Upload lag', sort: 'upload_lag_ms', kind: 'number', cell: uploadLag },
]

/** Problems of uploads that a page spells out. The table marks every partition that has one. */
const PROBLEMS_MAX = 3

/** @param {Partition[]} partitions */
function uploadProblems(partitions) {
  const problems = partitions.map(row => row.upload_problem)
  const firsts = partitions.filter((row, index) => row.upload_problem && problems.indexOf(row.upload_problem) === index)
  return firsts.slice(0, PROBLEMS_MAX)
    .map(row => notice('bad', `Partition ${row.partition}: `, name(row.upload_problem)))
}

/** @param {{ under_min_isr: number, min_isr: number }} topic */
function refusedWrites({ under_min_isr, min_isr }) {
  return under_min_isr > 0 && notice('bad',
    'Writes with ', code('acks=all'), ` are refused in ${count(under_min_isr, 'partition')}, because fewer than `,
    `${min_isr} replicas are in sync. Start the missing nodes, or lower `, code('min.insync.replicas'), '.')
}

/** @param {Partition} partition */
function leader({ leader, is_under_min_isr }) {
  if (leader == null) return badge('none', 'bad')
  return [nodeLink(leader), is_under_min_isr && [' ', badge('refuses writes', 'bad')]]
}

/** @param {Replica} replica */
function replicaBadge({ node, is_in_sync, is_offline, reassignment, core, log_end, ...replica }) {
  const trouble = is_offline
    ? 'damaged or offline'
    : reassignment ?? (!is_in_sync ? 'out of sync' : core == null && 'no answer')
  const shown = badge(trouble ? `${node} ${trouble}` : String(node), is_offline ? 'bad' : trouble ? 'warning' : 'good')
  shown.title = core == null
    ? `Node ${node} has not reported this replica`
    : `Node ${node}, core ${core}: ${bytes(replica.bytes)}, log end offset ${log_end}`
  return shown
}

/**
 * @param {string} topic
 * @returns {Column<Partition>[]}
 */
function partitionColumns(topic) {
  const link = (/** @type {Partition} */ { partition }) =>
    h('a', { href: href('topic/records', { name: topic, partition }), title: 'Show the records' }, plain(partition))
  return [
    { title: 'Partition', sort: 'partition', kind: 'id', cell: link },
    {
      title: 'Replicas', sort: 'in_sync', kind: 'wide',
      cell: row => h('span', { class: 'badges' }, row.replicas.map(replicaBadge)),
    },
    { title: 'Leader', sort: 'leader', cell: leader },
    { title: 'Start offset', sort: 'log_start', kind: 'number', cell: row => plain(row.log_start) },
    { title: 'End offset', sort: 'high_watermark', kind: 'number', cell: row => plain(row.high_watermark) },
    { title: 'Size', sort: 'bytes', kind: 'number', cell: row => bytes(row.bytes) },
    { title: 'In', sort: 'bytes_in', kind: 'number', cell: row => byteRate(row.bytes_in) },
    { title: 'Out', sort: 'bytes_out', kind: 'number', cell: row => byteRate(row.bytes_out) },
  ]
}

/**
 * @param {URLSearchParams} query
 * @param {AbortSignal} signal
 * @param {import('../ui/address.js').Parameters} partitions Which of them to list.
 */
function getTopic(query, signal, partitions = { limit: 1 }) {
  return get('topic', { name: query.get('name') ?? '', ...partitions }, signal)
}

/**
 * A tab, under the topic's name.
 * @param {import('./topics.js').Topic & Gaps} topic
 * @param {keyof typeof TABS} tab
 * @param {Child} content
 * @param {Gaps[]} responses
 * @returns {View}
 */
function view(topic, tab, content, ...responses) {
  const links = Object.entries(TABS).map(([page, text]) =>
    /** @type {const} */ ([text, href(page, { name: topic.name }), page === tab]))
  return {
    title: `${TABS[tab]} of ${topic.name}`,
    content: [
      heading(name(topic.name), topic.is_internal && badge('internal'),
        topic.offline > 0 && badge(`${number(topic.offline)} offline`, 'bad'),
        topic.under_min_isr > 0 && badge(`${number(topic.under_min_isr)} refusing writes`, 'bad'),
        topic.under_replicated > 0 && badge(`${number(topic.under_replicated)} under-replicated`, 'warning'),
        Boolean(topic.upload_problems) && badge(`${number(topic.upload_problems)} failing to upload`, 'bad')),
      tabs('Topic', links),
      content,
    ],
    responses: [topic, ...responses],
  }
}

/** @type {Page} */
export async function topicPage(query, signal) {
  const topic = await getTopic(query, signal, listParameters(query))
  const { bytes_in, bytes_out, records_in } = topic
  const history = collect(`topic ${topic.id}`, topic.at_ms, { bytes_in, bytes_out, records_in })
  const hasUploads = topic.remote_bytes != null
  /** @type {Parameters<typeof figures>[0]} */
  const uploads = [
    ['In store', atLeast(topic.remote_bytes, topic.is_partial, bytes), topic.rows[0]?.is_backup && 'as a backup'],
    ['Upload lag', duration(topic.upload_lag_ms), `${bytes(topic.pending_bytes)} pending`],
  ]
  return view(topic, 'topic', [
    refusedWrites(topic),
    uploadProblems(topic.rows),
    figures([
      ['Partitions', number(topic.partitions)],
      ['Replicas', number(topic.replicas), `writes need ${topic.min_isr} in sync`],
      ['Records', atLeast(topic.records, topic.is_partial)],
      ['Size', atLeast(topic.bytes, topic.is_partial, bytes), hasUploads ? 'of one copy on disk' : 'of one copy'],
      ...hasUploads ? uploads : [],
    ]),
    charts(throughputChart(history), recordsChart(history)),
    hotKeysSection(topic),
    panel(list({
      query, response: topic, noun: 'partition', key: row => row.partition, defaultSort: 'partition',
      filter: hasUploads ? 'number, offline or problem' : 'number, offline or under-replicated',
      columns: [...partitionColumns(topic.name), ...hasUploads ? TIER_COLUMNS : []],
      none: 'The topic has no partitions.',
    })),
  ])
}

/**
 * The head of the page; the records below it update themselves.
 * @type {Page}
 */
export async function topicRecordsPage(query, signal) {
  return view(await getTopic(query, signal), 'topic/records', null)
}

/** @type {Page} */
export async function topicClientsPage(query, signal) {
  const [topic, clients] = await Promise.all([getTopic(query, signal), getClients(query, signal, query.get('name'))])
  const none = 'No client has written or read this topic in the last five minutes.'
  return view(topic, 'topic/clients', clientList(query, clients, none), clients)
}

/** @type {Page} */
export async function topicGroupsPage(query, signal) {
  const [topic, groups] = await Promise.all([getTopic(query, signal), getGroups(query, signal, query.get('name'))])
  const none = [
    'No group that you may see reads this topic. Start one with ',
    code(`millrace consume ${topic.name} --group NAME`), '.',
  ]
  return view(topic, 'topic/groups', groupList(query, groups, none), groups)
}

/** @type {Page} */
export async function topicSettingsPage(query, signal) {
  const topic = await getTopic(query, signal)
  /** @type {Setting[] | undefined} */
  const settings = topic.settings?.toSorted(
    (/** @type {Setting} */ a, /** @type {Setting} */ b) => Number(b.source === 'topic') - Number(a.source === 'topic'))
  const content = settings ? table(SETTING_COLUMNS, settings, row => row.name) : empty(sentence(topic.settings_hidden))
  return view(topic, 'topic/settings', panel(content))
}
