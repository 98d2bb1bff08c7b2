// The transactional ids of the cluster, with their open transactions first.

import { get } from '../ui/api.js'
import { dateTime, duration, number, plain } from '../ui/format.js'
import { choiceOf, list, listParameters } from '../ui/table.js'
import { assignment, badge, code, heading, name, nodeLink, panel, soft } from '../ui/widgets.js'

/** @import { Page } from '../console.js' */
/** @import { Column } from '../ui/table.js' */
/**
 * @typedef {object} Transaction
 * @property {string} id
 * @property {string} state
 * @property {boolean} is_open
 * @property {number} producer_id
 * @property {number} producer_epoch
 * @property {number} coordinator
 * @property {number | null} age_ms
 * @property {number} timeout_ms
 * @property {number} updated_ms
 * @property {{ topic: string, partitions: number[] }[]} topics
 */

const STATES = ['Ongoing', 'PrepareCommit', 'PrepareAbort', 'CompleteCommit', 'CompleteAbort', 'Empty']

/** @type {Column<Transaction>[]} */
const COLUMNS = [
  { title: 'Transactional id', sort: 'id', cell: row => name(row.id) },
  { title: 'State', sort: 'state', cell: row => badge(row.state, row.is_open ? 'warning' : 'neutral') },
  { title: 'Open for', sort: 'age', kind: 'number', cell: row => duration(row.age_ms) },
  { title: 'Timeout', kind: 'number', cell: row => duration(row.timeout_ms) },
  { title: 'Coordinator', sort: 'coordinator', cell: row => nodeLink(row.coordinator) },
  { title: 'Changed', cell: row => dateTime(row.updated_ms).slice(0, 19) },
  {
    title: 'Producer', sort: 'producer_id', kind: 'wide',
    cell: row => [plain(row.producer_id), soft(` epoch\u00a0${row.producer_epoch}`)],
  },
  { title: 'Partitions', sort: 'partitions', kind: 'wide', cell: row => assignment(row.topics) },
]

/** @type {Page} */
export async function transactionsPage(query, signal) {
  const response = await get('transactions', { ...listParameters(query), state: query.get('state') }, signal)
  const content = [
    heading('Transactions', soft(`${number(response.open)} open`)),
    panel(list({
      query, response, noun: 'transactional id', filter: 'id', columns: COLUMNS, key: row => row.id,
      defaultSort: 'started',
      choices: [choiceOf('state', STATES)],
      none: [
        'There are no transactions that you may see. A producer appears here if it has a ', code('transactional.id'), '.',
      ],
    })),
  ]
  return { title: 'Transactions', content, responses: [response] }
}
