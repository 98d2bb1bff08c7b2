// The charts that pages share. The broker keeps a history for each node. It keeps none for topics
// and groups, so the page collects those while it is open.

import { chart } from './chart.js'
import { byteRate, latency, number, rate, shortNumber } from './format.js'

/** @import { Value } from './format.js' */
/** @typedef {Record<string, Value[]>} Columns Values by the name of what is measured. */
/** @typedef {{ times: number[], columns: Columns }} History */

const HISTORY_MS = 10 * 60_000
/** Histories that the page keeps; the one that was shown longest ago is dropped. */
const HISTORIES_MAX = 20
/** After a longer time without a point, as while another page was open, the line has a gap. */
const GAP_MS = 15_000

/** @type {Map<string, { time: number, values: Record<string, Value> }[]>} */
const collected = new Map()

/**
 * Adds a point to one of the page's own histories.
 * @param {string} subject What the values are of.
 * @param {number} time
 * @param {Record<string, Value>} values
 * @returns {History}
 */
export function collect(subject, time, values) {
  const points = (collected.get(subject) ?? []).filter(point => point.time > time - HISTORY_MS)
  const previous = points.at(-1)?.time
  if (previous && time - previous > GAP_MS) points.push({ time: previous + 1, values: {} })
  if (!previous || time > previous) points.push({ time, values })
  collected.delete(subject)
  collected.set(subject, points)
  if (collected.size > HISTORIES_MAX) collected.delete([...collected.keys()][0])
  return {
    times: points.map(point => point.time),
    columns: Object.fromEntries(Object.keys(values).map(name => [name, points.map(point => point.values[name])])),
  }
}

/**
 * @param {string} title
 * @param {History} history
 * @param {Record<string, string>} lines Names in the legend, by column.
 * @param {(value: Value) => string} format
 * @param {{ base?: number, finest?: number }} scale
 */
export function historyChart(title, { times, columns }, lines, format, scale = {}) {
  const series = Object.entries(lines).map(([column, name]) => ({ name, values: columns[column] }))
  return chart({ title, times, series, format, ...scale })
}

/** @param {History} history */
export function throughputChart(history) {
  return historyChart('Throughput', history, { bytes_in: 'In', bytes_out: 'Out' }, byteRate, { base: 1024 })
}

/** @param {History} history */
export function recordsChart(history) {
  return historyChart('Records', history, { records_in: 'Produced' }, rate)
}

/** @param {History} history */
export function requestsChart(history) {
  return historyChart('Requests', history, { requests: 'All', errors: 'Errors' }, rate)
}

/**
 * @param {History} history
 * @param {'produce' | 'fetch'} api
 */
export function latencyChart(history, api) {
  const title = api === 'produce' ? 'Produce latency' : 'Fetch latency, with waits'
  const lines = { [`${api}_p50`]: 'p50', [`${api}_p99`]: 'p99', [`${api}_p999`]: 'p99.9' }
  return historyChart(title, history, lines, latency)
}

/**
 * @param {string} title
 * @param {string} subject Whose lag it is.
 * @param {{ at_ms: number, lag: Value }} response
 */
export function lagChart(title, subject, { at_ms, lag }) {
  const format = (/** @type {Value} */ value) => (value ?? 0) < 100_000 ? number(value) : shortNumber(value)
  return historyChart(title, collect(`lag ${subject}`, at_ms, { lag }), { lag: 'Records behind' }, format)
}
