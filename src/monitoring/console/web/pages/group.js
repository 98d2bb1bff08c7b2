// One group: its lag by partition with its age and cause, its members, and how they came and went.

import { href } from '../ui/address.js'
import { get } from '../ui/api.js'
import { h } from '../ui/dom.js'
import { atLeast, count, duration, number, plain, ranges, sentence, UNKNOWN } from '../ui/format.js'
import { lagChart } from '../ui/history.js'
import { list, listParameters, PAGE_ROWS, pageNumber, pager, table } from '../ui/table.js'
import {
  assignment, empty, figures, heading, hint, name, nodeLink, notice, section, soft, topicLink, withCode,
} from '../ui/widgets.js'
import { causeTone, groupState } from './groups.js'

/** @import { Page } from '../console.js' */
/** @import { Column } from '../ui/table.js' */
/**
 * @typedef {object} Position
 * @property {string} topic
 * @property {number} partition
 * @property {number | null} committed
 * @property {number | null} end
 * @property {number | null} lag
 * @property {number | null} age_ms
 * @property {string | null} member
 */
/**
 * @typedef {object} Member
 * @property {string} id
 * @property {string | null} instance_id
 * @property {string} client_id
 * @property {string} host
 * @property {{ topic: string, partitions: number[] }[]} assignment
 * @property {{ process_id: string, active: TaskIds, standby: TaskIds }} [tasks] Only in a streams group.
 */
/** @typedef {Record<string, number[]>} TaskIds The partitions of each subtopology. */
/**
 * @typedef {object} Subtopology
 * @property {string} id
 * @property {string[]} inputs
 * @property {string[]} repartition_sinks
 * @property {string[]} changelogs
 */

/**
 * @typedef {object} GroupEvent
 * @property {number} ago_ms
 * @property {{ member: string, client_id: string, host: string } | null} client
 * @property {string} text
 * @property {boolean} begins_rebalance
 */

/** @type {Column<GroupEvent>[]} */
const EVENT_COLUMNS = [
  { title: 'Ago', kind: 'number', cell: event => duration(event.ago_ms) },
  { title: 'Who', cell: event => event.client ? name(event.client.member) : 'the group' },
  { title: 'From', cell: ({ client }) => client ? [name(client.client_id), soft(' at ', client.host)] : UNKNOWN },
  { title: 'Event', kind: 'wide', cell: event => [name(event.text), event.begins_rebalance && soft(' (rebalance)')] },
]
/** @type {Column<Member>[]} */
const MEMBER_COLUMNS = [
  { title: 'Member', cell: ({ id, instance_id }) => [name(id), instance_id && soft(' instance ', name(instance_id))] },
  { title: 'Client', cell: member => name(member.client_id) },
  { title: 'Host', cell: member => name(member.host) },
]
/** @type {Column<Member>[]} */
const PARTITION_COLUMNS = [
  { title: 'Assigned partitions', kind: 'wide', cell: member => assignment(member.assignment) },
]
/** @type {Column<Member>[]} */
const TASK_COLUMNS = [
  { title: 'Process', cell: member => name(member.tasks?.process_id ?? null) },
  { title: 'Active tasks', cell: member => tasks(member.tasks?.active) },
  { title: 'Standby tasks', cell: member => tasks(member.tasks?.standby) },
]
/** @type {Column<Subtopology>[]} */
const SUBTOPOLOGY_COLUMNS = [
  { title: 'Subtopology', cell: one => name(one.id) },
  { title: 'Reads', cell: one => topics(one.inputs) },
  { title: 'Repartitions to', cell: one => topics(one.repartition_sinks) },
  { title: 'Changelogs', cell: one => topics(one.changelogs) },
]

/** @param {TaskIds} [ids] */
function tasks(ids = {}) {
  const lines = Object.entries(ids).map(([id, partitions]) => h('div', {}, name(id), ': ', ranges(partitions)))
  return lines.length ? lines : UNKNOWN
}

/** @param {string[]} names */
function topics(names) {
  return names.length ? names.map(topic => h('div', {}, topicLink(topic))) : UNKNOWN
}

/**
 * @param {boolean} isShareGroup Its members share partitions, and it has start offsets.
 * @returns {Column<Position>[]}
 */
function positionColumns(isShareGroup) {
  /** @type {Column<Position>} */
  const member = { title: 'Member', sort: 'member', kind: 'wide', cell: row => name(row.member) }
  return [
    { title: 'Topic', sort: 'topic', cell: row => topicLink(row.topic) },
    { title: 'Partition', sort: 'partition', kind: 'id', cell: row => plain(row.partition) },
    { title: isShareGroup ? 'Start offset' : 'Committed', sort: 'committed', kind: 'number', cell: committedLink },
    { title: 'End offset', sort: 'end', kind: 'number', cell: row => plain(row.end) },
    { title: 'Lag', sort: 'lag', kind: 'number', cell: row => number(row.lag) },
    { title: 'Age', sort: 'age_ms', kind: 'number', cell: row => duration(row.age_ms) },
    ...isShareGroup ? [] : [member],
  ]
}

/**
 * Leads to the records that the group reads next.
 * @param {Position} position
 */
function committedLink({ topic, partition, committed }) {
  if (committed == null) return UNKNOWN
  const address = href('topic/records', { name: topic, partition, from: 'offset', at: committed })
  return h('a', { href: address, title: 'Show the records from this offset on' }, plain(committed))
}

/**
 * @param {URLSearchParams} query
 * @param {any} group
 */
function members(query, group) {
  if (group.members_total === null) return empty('Your ACLs do not let you see the members.')
  if (!group.members_total) return empty('The group has no members now. Start a consumer to continue from its offsets.')
  const columns = [...MEMBER_COLUMNS, ...group.topology ? TASK_COLUMNS : PARTITION_COLUMNS]
  if (group.queue) {
    const locks = new Map(Object.entries(group.queue.locked_by))
    columns.push({ title: 'Locked jobs', kind: 'number', cell: member => number(locks.get(member.id)) })
  }
  return [table(columns, group.members, member => member.id), pager(query, group.members_total, 'members_page')]
}

/** @param {GroupEvent[]} events The oldest first. */
function history(events) {
  return section('Recent changes', table(EVENT_COLUMNS, events.toReversed(), event => String(events.indexOf(event))))
}

/** @type {Page} */
export async function groupPage(query, signal) {
  const group = await get('group', {
    ...listParameters(query),
    id: query.get('id') ?? '',
    members_offset: (pageNumber(query, 'members_page') - 1) * PAGE_ROWS,
    members_limit: PAGE_ROWS,
  }, signal)
  const unknown = group.partitions_without_lag
  const content = [
    heading(name(group.id), groupState(group.state), soft(`${group.type} group`)),
    group.topology?.not_ready && notice('warning', 'The group has no tasks. ', group.topology.not_ready),
    group.cause && notice(causeTone(group.cause), withCode(sentence(group.cause.sentence))),
    figures([
      ['Lag', atLeast(group.lag, unknown), unknown > 0 && `unknown in ${count(unknown, 'partition')}`],
      ['Age', duration(group.age_ms), 'of the oldest unread record'],
      ['Members', number(group.members_total)],
      ['Topics', number(group.topics.length)],
      ['Coordinator', nodeLink(group.coordinator)],
      ['Assignor', name(group.assignor || null)],
      [group.type === 'classic' ? 'Generation' : 'Epoch', plain(group.epoch)],
    ]),
    group.jobs && figures([
      ['Locked', number(group.queue.locked), 'are with workers'],
      ['Delayed', number(group.jobs.delayed), 'wait for their first delivery'],
      ['In backoff', number(group.jobs.in_backoff), 'wait for a retry'],
      ['Given up', number(group.jobs.given_up), 'have reached the delivery limit'],
      ['Rejected', number(group.jobs.rejected), 'by workers'],
      ['Expired', number(group.jobs.expired), 'were deleted unfinished'],
    ]),
    group.jobs && hint(
      'Each node counts given-up, rejected and expired jobs only since its start. Dead letters are the lasting record',
      group.queue.letter_topics.length
        ? [':', group.queue.letter_topics.map((/** @type {string} */ topic) => [' ', topicLink(topic)])]
        : '.'),
    lagChart('Lag', `group ${group.id}`, group),
    section('Partitions', list({
      query, response: group, noun: 'partition', filter: 'topic or member', defaultSort: 'topic',
      columns: positionColumns(group.type === 'share'), key: row => `${row.topic} ${row.partition}`,
      none: 'The group has no offsets or partitions that you may see. They appear when a member subscribes to a topic.',
    })),
    group.topology && section('Topology', table(SUBTOPOLOGY_COLUMNS, group.topology.subtopologies, one => one.id)),
    section('Members', members(query, group)),
    group.history.length > 0 && history(group.history),
  ]
  return { title: `Group ${group.id}`, content, responses: [group] }
}
