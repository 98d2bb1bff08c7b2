// Tables, and lists that the broker filters, sorts and pages as the page's address says. On a
// narrow screen each row is a card, and each cell shows the title of its column.

import { changed, replace } from './address.js'
import { h } from './dom.js'
import { count, number } from './format.js'
import { empty, name, options } from './widgets.js'

/** @import { Child } from './dom.js' */
/**
 * @template Row
 * @typedef {object} Column
 * @property {string} title
 * @property {(row: Row) => Child} cell
 * @property {'number' | 'id' | 'wide'} [kind] Numbers are first sorted from the largest, and ids
 *   from the smallest. A wide cell takes a whole line of a card.
 * @property {string} [sort] The broker's name for the column, if it can sort by it.
 */
/**
 * @template Row
 * @typedef {object} List
 * @property {URLSearchParams} query
 * @property {{ total: number, matching: number, rows: Row[] }} response
 * @property {string} noun What a row is.
 * @property {Column<Row>[]} columns
 * @property {(row: Row) => string | number} key
 * @property {string} defaultSort
 * @property {Child} none What to say if there are no rows, and no filter is to blame.
 * @property {string} filter What the filter looks at.
 * @property {Choice[]} [choices]
 */
/** @typedef {{ parameter: string, label: string, texts: Record<string, string> }} Choice */

export const PAGE_ROWS = 50

/**
 * The number of the page of a list, from 1.
 * @param {URLSearchParams} query
 * @param {string} parameter
 */
export function pageNumber(query, parameter = 'page') {
  const page = Number(query.get(parameter))
  return Number.isSafeInteger(page) && page > 0 ? page : 1
}

/**
 * What to ask the broker for, to get the part of a list that an address names.
 * @param {URLSearchParams} query
 */
export function listParameters(query) {
  const [filter, sort, order] = ['filter', 'sort', 'order'].map(parameter => query.get(parameter))
  return { filter, sort, order, offset: (pageNumber(query) - 1) * PAGE_ROWS, limit: PAGE_ROWS }
}

/**
 * @template Row
 * @param {Column<Row>[]} columns
 * @param {Row[]} rows
 * @param {(row: Row) => string | number} key Tells a row from the others, across refreshes.
 * @param {(column: Column<Row>) => HTMLElement} header
 */
export function table(columns, rows, key, header = plainHeader) {
  return h('div', { class: 'table', 'data-key': 'table' }, h('table', {},
    h('thead', {}, h('tr', {}, columns.map(header))),
    h('tbody', {}, rows.map(row => h('tr', { 'data-key': key(row) },
      columns.map(({ title, cell, kind }) => h('td', { class: kind, 'data-title': title }, cell(row))))))))
}

/** @param {Column<any>} column */
function plainHeader({ title, kind }) {
  return h('th', { scope: 'col', class: kind }, title)
}

/**
 * @param {Column<any>} column
 * @param {string} sortedBy
 * @param {boolean} isDescending
 */
function sortingHeader(column, sortedBy, isDescending) {
  const { title, kind, sort } = column
  if (!sort) return plainHeader(column)
  const isSorted = sort === sortedBy
  const order = (isSorted ? !isDescending : kind === 'number') ? 'desc' : 'asc'
  return h('th', { scope: 'col', class: kind, 'aria-sort': isSorted && (isDescending ? 'descending' : 'ascending') },
    h('a', { href: changed({ sort, order, page: null }) }, title))
}

/**
 * @template Row
 * @param {List<Row>} description
 * @returns {Child}
 */
export function list({ query, response, noun, columns, key, defaultSort, none, filter, choices = [] }) {
  const { total, matching, rows } = response
  const isFiltered = ['filter', ...choices.map(choice => choice.parameter)].some(parameter => query.get(parameter))
  const header = (/** @type {Column<Row>} */ column) =>
    sortingHeader(column, query.get('sort') ?? defaultSort, query.get('order') === 'desc')
  if (!total && !isFiltered) return empty(none)
  return [
    h('form', { class: 'toolbar', role: 'search', onsubmit: event => event.preventDefault() },
      h('input', {
        type: 'search', name: 'filter', value: query.get('filter') ?? '', autocomplete: 'off', spellcheck: 'false',
        placeholder: `Filter by ${filter}`, 'aria-label': `Filter by ${filter}`, oninput: narrow,
      }),
      choices.map(choice => select(choice, query)),
      h('span', { class: 'soft total' }, matching < total && `${number(matching)} of `, count(total, noun))),
    rows.length > 0 && table(columns, rows, key, header),
    !matching && nothingMatches(noun, query.get('filter'), choices),
    pager(query, matching),
  ]
}

/**
 * A choice among values that need no other text.
 * @param {string} parameter
 * @param {string[]} values
 * @returns {Choice}
 */
export function choiceOf(parameter, values) {
  const texts = { '': `All ${parameter}s`, ...Object.fromEntries(values.map(value => [value, value])) }
  return { parameter, label: `Filter by ${parameter}`, texts }
}

/**
 * @param {Choice} choice
 * @param {URLSearchParams} query
 */
function select({ parameter, label, texts }, query) {
  return h('select', { name: parameter, 'aria-label': label, onchange: narrow }, options(texts, query.get(parameter)))
}

/** @param {{ target: HTMLInputElement }} event */
function narrow({ target }) {
  replace(changed({ [target.name]: target.value || null, page: null }))
}

/**
 * @param {string} noun
 * @param {string | null} filter
 * @param {Choice[]} choices
 */
function nothingMatches(noun, filter, choices) {
  const cleared = Object.fromEntries(choices.map(choice => [choice.parameter, null]))
  return empty(`No ${noun} matches`, filter ? [' “', name(filter), '”. '] : '. ',
    h('a', { href: changed({ ...cleared, filter: null, page: null }) }, 'Show all'))
}

/**
 * Links to the other pages of a list, if it has any.
 * @param {URLSearchParams} query
 * @param {number} total
 * @param {string} parameter
 */
export function pager(query, total, parameter = 'page') {
  const page = pageNumber(query, parameter)
  const last = Math.max(1, Math.ceil(total / PAGE_ROWS))
  if (page === 1 && last === 1) return null
  // A link to the current page keeps its address, because it would lose the focus with it.
  const link = (/** @type {string} */ text, /** @type {number} */ to) => h('a', {
    class: 'button', href: changed({ [parameter]: to > 1 ? to : null }), 'aria-disabled': to === page && 'true',
    onclick: toTop,
  }, text)
  const range = `${number((page - 1) * PAGE_ROWS + 1)} to ${number(Math.min(page * PAGE_ROWS, total))} of `
  return h('nav', { class: 'pager', 'aria-label': 'Pages' },
    h('span', { class: 'soft' }, page > last ? `The list ends on page ${number(last)}.` : range + number(total)),
    link('First', 1), link('Previous', Math.min(last, Math.max(1, page - 1))),
    link('Next', page < last ? page + 1 : page), link('Last', last))
}

/**
 * The next page of a list is read from its first row.
 * @param {Event & { target: HTMLAnchorElement }} event
 */
function toTop(event) {
  if (event.target.ariaDisabled) event.preventDefault()
  else event.target.closest('section')?.scrollIntoView()
}
