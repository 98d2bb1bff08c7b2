// The list of groups, of the cluster or of one topic.

import { get } from '../ui/api.js'
import { h } from '../ui/dom.js'
import { atLeast, duration, number, sentence, UNKNOWN } from '../ui/format.js'
import { lagChart } from '../ui/history.js'
import { choiceOf, list, listParameters } from '../ui/table.js'
import { badge, code, groupLink, heading, name, nodeLink, panel, soft } from '../ui/widgets.js'

/** @import { Page } from '../console.js' */
/** @import { Child } from '../ui/dom.js' */
/** @import { Column } from '../ui/table.js' */
/**
 * @typedef {object} Group
 * @property {string} id
 * @property {string} type
 * @property {string} state
 * @property {number} coordinator
 * @property {number | null} members
 * @property {number | null} topics
 * @property {number | null} lag
 * @property {number | null} partitions_without_lag
 * @property {number | null} age_ms
 * @property {Cause | null} cause
 * @property {boolean} may_describe
 */
/** @typedef {{ kind: string, sentence: string }} Cause */

const STATES = ['Stable', 'Empty', 'PreparingRebalance', 'CompletingRebalance', 'Assigning', 'Reconciling', 'NotReady']
const CHOICES = [choiceOf('type', ['classic', 'consumer', 'share', 'streams']), choiceOf('state', STATES)]

/** @type {Column<Group>[]} */
export const GROUP_COLUMNS = [
  {
    title: 'Group', sort: 'id',
    cell: group => group.may_describe ? groupLink(group.id) : [name(group.id), soft(' (no ACL lets you describe it)')],
  },
  { title: 'State', sort: 'state', cell: group => groupState(group.state) },
  { title: 'Type', sort: 'type', cell: group => group.type },
  { title: 'Coordinator', sort: 'coordinator', cell: group => nodeLink(group.coordinator) },
  { title: 'Members', sort: 'members', kind: 'number', cell: group => number(group.members) },
  { title: 'Topics', sort: 'topics', kind: 'number', cell: group => number(group.topics) },
  { title: 'Lag', sort: 'lag', kind: 'number', cell: group => atLeast(group.lag, group.partitions_without_lag) },
  { title: 'Age', sort: 'age_ms', kind: 'number', cell: group => duration(group.age_ms) },
  { title: 'Cause', cell: group => group.cause ? causeBadge(group.cause) : UNKNOWN },
]

/** @param {Cause} cause */
export function causeTone({ kind }) {
  return kind === 'overtaken' ? 'bad' : ['catching_up', 'no_members', 'unknown'].includes(kind) ? 'neutral' : 'warning'
}

/** @param {Cause} cause */
function causeBadge(cause) {
  return h('span', { title: sentence(cause.sentence) }, badge(cause.kind.replaceAll('_', ' '), causeTone(cause)))
}

/** @param {string} state */
export function groupState(state) {
  return badge(state, state === 'Stable' ? 'good' : state === 'Empty' ? 'neutral' : 'warning')
}

/**
 * @param {URLSearchParams} query
 * @param {AbortSignal} signal
 * @param {string | null} topic Only the groups that read it.
 */
export function getGroups(query, signal, topic = null) {
  return get('groups', { ...listParameters(query), type: query.get('type'), state: query.get('state'), topic }, signal)
}

/**
 * The list, and a chart of the lag of all groups in it.
 * @param {URLSearchParams} query
 * @param {any} response
 * @param {Child} none
 */
export function groupList(query, response, none) {
  const subject = JSON.stringify(['name', 'filter', 'type', 'state'].map(parameter => query.get(parameter)))
  return [
    panel(list({
      query, response, none, noun: 'group', filter: 'name', choices: CHOICES,
      columns: GROUP_COLUMNS, key: group => group.id, defaultSort: 'id',
    })),
    response.matching > 0 && lagChart('Lag of these groups', subject, response),
  ]
}

/** @type {Page} */
export async function groupsPage(query, signal) {
  const response = await getGroups(query, signal)
  const none = [
    'There are no groups that you may see. Start a consumer in one with ',
    code('millrace consume TOPIC --group NAME'), '.',
  ]
  return { title: 'Groups', content: [heading('Groups'), groupList(query, response, none)], responses: [response] }
}
