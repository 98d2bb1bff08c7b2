// The list of topics.

import { href } from '../ui/address.js'
import { get } from '../ui/api.js'
import { h } from '../ui/dom.js'
import { atLeast, byteRate, bytes, duration, number } from '../ui/format.js'
import { list, listParameters } from '../ui/table.js'
import { alarming, badge, code, heading, panel, topicLink } from '../ui/widgets.js'

/** @import { Page } from '../console.js' */
/** @import { Value } from '../ui/format.js' */
/** @import { Column } from '../ui/table.js' */
/**
 * @typedef {object} Topic
 * @property {string} name
 * @property {boolean} is_internal
 * @property {number} partitions
 * @property {number} replicas
 * @property {number} offline
 * @property {number} under_replicated
 * @property {number} under_min_isr
 * @property {Value} records
 * @property {Value} bytes
 * @property {boolean} is_partial Whether some leaders are missing from the sums.
 * @property {Value} bytes_in
 * @property {Value} bytes_out
 * @property {number} [remote_bytes] This and the next are there if the topic is tiered or backed up.
 * @property {number} [upload_lag_ms]
 * @property {number} [upload_problems] Partitions whose uploads fail.
 */

/** @type {Column<Topic>[]} */
const COLUMNS = [
  { title: 'Topic', sort: 'name', cell: nameAndBadges },
  { title: 'Partitions', sort: 'partitions', kind: 'number', cell: row => number(row.partitions) },
  { title: 'Replicas', sort: 'replicas', kind: 'number', cell: row => number(row.replicas) },
  { title: 'Offline', sort: 'offline', kind: 'number', cell: row => alarming(row.offline) },
  {
    title: 'Under-replicated', sort: 'under_replicated', kind: 'number',
    cell: row => alarming(row.under_replicated, 'warning'),
  },
  { title: 'Records', sort: 'records', kind: 'number', cell: recordsLink },
  { title: 'Size', sort: 'bytes', kind: 'number', cell: row => atLeast(row.bytes, row.is_partial, bytes) },
  { title: 'In', sort: 'bytes_in', kind: 'number', cell: row => byteRate(row.bytes_in) },
  { title: 'Out', sort: 'bytes_out', kind: 'number', cell: row => byteRate(row.bytes_out) },
]

/** @type {Column<Topic>[]} */
const TIER_COLUMNS = [
  {
    title: 'In store', sort: 'remote_bytes', kind: 'number',
    cell: row => atLeast(row.remote_bytes, row.is_partial, bytes),
  },
  { title: 'Upload lag', sort: 'upload_lag_ms', kind: 'number', cell: uploadLag },
]

/** @param {{ upload_lag_ms?: number, upload_problems?: number }} row */
export function uploadLag({ upload_lag_ms, upload_problems }) {
  return [Boolean(upload_problems) && [badge('failing', 'bad'), ' '], duration(upload_lag_ms)]
}

/** @param {Topic} topic */
function nameAndBadges({ name, is_internal, under_min_isr }) {
  return [
    topicLink(name),
    is_internal && [' ', badge('internal')],
    under_min_isr > 0 && [' ', badge('refuses writes', 'bad')],
  ]
}

/**
 * What stands in for the topics if there are none.
 * @param {boolean} isRestricted Whether ACLs may hide some.
 */
export function noTopics(isRestricted) {
  if (!isRestricted) return ['There are no topics. Create one with ', code('millrace topic create NAME'), '.']
  return [
    'There are no topics that you may see. An ACL must allow you to describe or read one: see ',
    code('millrace acl add --help'), '.',
  ]
}

/** @param {Topic} topic */
function recordsLink({ name, records, is_partial }) {
  return h('a', { href: href('topic/records', { name }), title: 'Show the records' }, atLeast(records, is_partial))
}

/** @type {Page} */
export async function topicsPage(query, signal) {
  const chosen = { internal: query.get('internal'), affected: query.get('affected') }
  const response = await get('topics', { ...listParameters(query), ...chosen }, signal)
  const hasUploads = response.rows.some((/** @type {Topic} */ row) => row.remote_bytes != null)
  const columns = hasUploads ? [...COLUMNS, ...TIER_COLUMNS] : COLUMNS
  const topics = list({
    query, response, noun: 'topic', filter: 'name', columns, key: row => row.name, defaultSort: 'name',
    choices: [
      { parameter: 'internal', label: 'Internal topics', texts: { '': 'All topics', false: 'No internal topics' } },
      { parameter: 'affected', label: 'Health', texts: { '': 'Any health', true: 'Affected' } },
    ],
    none: noTopics(response.is_restricted),
  })
  return { title: 'Topics', content: [heading('Topics'), panel(topics)], responses: [response] }
}
