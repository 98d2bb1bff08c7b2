// A line chart of the last minutes. The legend has the newest values, or those under the pointer.

import { h, svg } from './dom.js'
import { clock } from './format.js'
import { patch } from './patch.js'

/** @import { Value } from './format.js' */
/** @typedef {{ name: string, values: Value[] }} Series */
/**
 * @typedef {object} Chart
 * @property {string} title
 * @property {number[]} times In ms since the epoch, rising; one for each value of a series.
 * @property {Series[]} series
 * @property {(value: Value) => string} format Writes a value with its unit.
 * @property {number} [base] The factor between units: 1024 for bytes, otherwise 1000.
 * @property {number} [finest] The smallest step that `format` can show; 1 unless given.
 */

/** The time axis is at least this long, so that the first samples are not stretched across it. */
const SPAN_MIN_MS = 60_000
const TIME_STEPS_MS = [20, 30, 60, 120, 300, 600, 1800].map(seconds => seconds * 1000)
const TIME_TICKS_MAX = 4

/**
 * The chart under the pointer, and where in it from 0 to 1. It outlasts a refresh.
 * @type {{ title: string, share: number } | null}
 */
let pointer = null

/** @param {Chart} data */
export function chart(data) {
  /** @param {PointerEvent} event */
  const follow = event => {
    const figure = /** @type {Element} */ (event.currentTarget)
    const box = figure.querySelector('.plot')?.getBoundingClientRect()
    const isInside = box && event.type === 'pointermove'
    pointer = isInside ? { title: data.title, share: (event.clientX - box.left) / box.width } : null
    patch(figure, content(data))
  }
  const attributes = { class: 'chart panel', 'data-key': data.title, onpointermove: follow, onpointerleave: follow }
  return h('figure', attributes, content(data))
}

/**
 * Round values from 0 to at least `highest`.
 * @param {number} highest
 * @param {number} base
 * @param {number} finest
 */
function valueTicks(highest, base, finest) {
  const least = Math.max(highest / 4, finest)
  const unit = base ** Math.floor(Math.log(least) / Math.log(base))
  const steps = [1, 2, 5, 10, 20, 50, 100, 200, 500, base].map(step => step * unit)
  const step = steps.find(step => step >= least) ?? least
  return Array.from({ length: Math.max(1, Math.ceil(highest / step)) + 1 }, (_, index) => index * step)
}

/**
 * Round times between two others.
 * @param {number} start
 * @param {number} end
 */
function timeTicks(start, end) {
  const step = TIME_STEPS_MS.find(step => (end - start) / step <= TIME_TICKS_MAX) ?? end - start
  const ticks = []
  for (let time = Math.ceil(start / step) * step; time <= end; time += step) ticks.push(time)
  return ticks.map(time => ({ time, label: step < 60_000 ? clock(time) : clock(time).slice(0, 5) }))
}

/** @param {Chart} data */
function content({ title, times, series, format, base = 1000, finest = 1 }) {
  const known = series.flatMap(({ values }) => values.filter(value => value != null))
  if (!known.length) {
    return [h('figcaption', {}, h('h3', {}, title)), h('p', { class: 'empty' }, 'Nothing has been measured yet.')]
  }
  const end = times[times.length - 1]
  const start = Math.min(times[0], end - SPAN_MIN_MS)
  const ticks = valueTicks(Math.max(...known), base, finest)
  /** Both are percentages of the plot. */
  const x = (/** @type {number} */ time) => (100 * (time - start) / (end - start)).toFixed(2)
  const y = (/** @type {number} */ value) => (100 - 100 * value / ticks[ticks.length - 1]).toFixed(2)

  const pointedTime = pointer?.title === title ? start + pointer.share * (end - start) : null
  const shown = pointedTime === null ? times.length - 1 : Math.max(0, times.findLastIndex(time => time <= pointedTime))
  // A gap in the values is a gap in the line. `h0` makes a dot of a value between two gaps.
  const path = (/** @type {Value[]} */ values) => values.map((value, index) => {
    if (value == null) return ''
    const point = `${x(times[index])} ${y(value)}`
    return values[index - 1] == null ? `M${point}h0` : `L${point}`
  }).join('')

  return [
    h('figcaption', {}, h('h3', {}, title), pointedTime !== null && h('span', { class: 'soft' }, clock(times[shown]))),
    h('div', { class: 'axes' }, svg('svg', { class: 'plot', role: 'img', 'aria-label': `${title} over time` },
      svg('g', { class: 'value-axis' }, ticks.map(value => [
        svg('line', { x2: '100%', y1: `${y(value)}%`, y2: `${y(value)}%` }),
        svg('text', { x: -8, y: `${y(value)}%` }, value ? format(value) : '0'),
      ])),
      svg('g', { class: 'time-axis' }, timeTicks(start, end).map(({ time, label }) =>
        svg('text', { x: `${x(time)}%`, y: '100%', dy: 18, class: Number(x(time)) > 95 && 'last' }, label))),
      svg('svg', { viewBox: '0 0 100 100', preserveAspectRatio: 'none' },
        series.map(({ values }, index) => svg('path', { class: `series-${index}`, d: path(values) })),
        pointedTime !== null && svg('path', { class: 'cursor', d: `M${x(times[shown])} 0v100` })),
      series.map(({ values }, index) => values[shown] != null &&
        svg('circle', { class: `series-${index}`, cx: `${x(times[shown])}%`, cy: `${y(values[shown])}%`, r: 2.5 })))),
    h('ul', { class: 'legend' }, series.map(({ name, values }, index) => h('li', {},
      svg('svg', { 'aria-hidden': 'true' }, svg('path', { class: `series-${index}`, d: 'M1 5h16' })),
      name, ' ', h('b', {}, format(values[shown]))))),
  ]
}
