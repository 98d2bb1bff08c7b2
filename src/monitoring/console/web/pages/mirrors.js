// The mirrors of the cluster, with their problems and the lag of their topics.

import { get } from '../ui/api.js'
import { duration, number, UNKNOWN } from '../ui/format.js'
import { list, listParameters, table } from '../ui/table.js'
import { badge, code, empty, heading, name, notice, panel, section, topicLink, withCode } from '../ui/widgets.js'

/** @import { Page } from '../console.js' */
/** @import { Column } from '../ui/table.js' */
/**
 * @typedef {object} Mirror
 * @property {string} name
 * @property {string} state
 * @property {string} source Empty on a frozen source.
 * @property {string} cluster_id
 * @property {string[]} problems
 * @property {string[]} missing What its topics never got from the source.
 * @property {number} topics
 */
/**
 * @typedef {object} Topic
 * @property {string} name
 * @property {string} mirror
 * @property {number} partitions
 * @property {number | null} lag_records
 * @property {number | null} lag_ms
 */

/** @type {Column<Mirror>[]} */
const MIRROR_COLUMNS = [
  { title: 'Mirror', cell: mirror => name(mirror.name) },
  { title: 'State', cell: mirror => badge(mirror.state, tone(mirror)) },
  { title: 'Topics', kind: 'number', cell: mirror => number(mirror.topics) },
  { title: 'Source', kind: 'wide', cell: mirror => mirror.source ? name(mirror.source) : UNKNOWN },
  { title: 'Other cluster', kind: 'wide', cell: mirror => name(mirror.cluster_id) },
]

/** @type {Column<Topic>[]} */
const TOPIC_COLUMNS = [
  { title: 'Topic', sort: 'name', cell: topic => topicLink(topic.name) },
  { title: 'Mirror', sort: 'mirror', cell: topic => name(topic.mirror) },
  { title: 'Partitions', sort: 'partitions', kind: 'number', cell: topic => number(topic.partitions) },
  { title: 'Records behind', sort: 'lag_records', kind: 'number', cell: topic => number(topic.lag_records) },
  { title: 'Time behind', sort: 'lag_ms', kind: 'number', cell: topic => duration(topic.lag_ms) },
]

/** @param {Mirror} mirror */
function tone({ state, problems }) {
  if (problems.length) return 'bad'
  if (state === 'copying') return 'good'
  return state === 'promoted' ? 'neutral' : 'warning'
}

/** @type {Page} */
export async function mirrorsPage(query, signal) {
  const response = await get('mirrors', listParameters(query), signal)
  const mirrors = /** @type {Mirror[]} */ (response.mirrors)
  const none = ['There are no mirrors. Copy the topics of another cluster with ', code('millrace mirror create'), '.']
  const content = [
    heading('Mirrors'),
    mirrors.flatMap(mirror => mirror.problems.map(problem =>
      notice('bad', name(mirror.name), ': ', withCode(problem)))),
    mirrors.flatMap(mirror => mirror.missing.map(text => notice('warning', name(mirror.name), ': ', withCode(text)))),
    panel(mirrors.length ? table(MIRROR_COLUMNS, mirrors, mirror => mirror.name) : empty(none)),
    mirrors.length > 0 && section('Topics', list({
      query, response, noun: 'topic', filter: 'topic or mirror', columns: TOPIC_COLUMNS, key: topic => topic.name,
      defaultSort: 'name', none: 'The mirrors have no topics that you may see.',
    })),
  ]
  return { title: 'Mirrors', content, responses: [response] }
}
