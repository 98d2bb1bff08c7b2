// Numbers, sizes and times as text. A value that is not known is a dash.

/** @typedef {number | null | undefined} Value */

export const UNKNOWN = '–'
const SIZE_UNITS = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB']
const WHOLE = new Intl.NumberFormat('en', { maximumFractionDigits: 0 })
const SHORT = new Intl.NumberFormat('en', { notation: 'compact', maximumSignificantDigits: 3 })

/**
 * At most one decimal, and none from 100 on.
 * @param {number} value
 */
function rounded(value) {
  return value < 100 ? String(Number(value.toFixed(1))) : WHOLE.format(value)
}

/** @param {Value} value */
export function number(value) {
  return value == null ? UNKNOWN : WHOLE.format(value)
}

/**
 * A number for an axis: 1.2M.
 * @param {Value} value
 */
export function shortNumber(value) {
  return value == null ? UNKNOWN : SHORT.format(value)
}

/**
 * An id or an offset, without separators so that it can be pasted into a command.
 * @param {Value} value
 */
export function plain(value) {
  return value == null ? UNKNOWN : String(value)
}

/**
 * "1 topic", "2 topics".
 * @param {number} value
 * @param {string} noun
 */
export function count(value, noun, plural = `${noun}s`) {
  return `${number(value)} ${value === 1 ? noun : plural}`
}

/**
 * A sum that may lack some of its parts.
 * @param {Value} value
 * @param {Value | boolean} isPartial
 */
export function atLeast(value, isPartial, format = number) {
  return value != null && isPartial ? `at least ${format(value)}` : format(value)
}

/**
 * "0–3, 7".
 * @param {number[]} numbers
 */
export function ranges(numbers) {
  const sorted = numbers.toSorted((a, b) => a - b)
  const starts = sorted.filter((value, index) => sorted[index - 1] !== value - 1)
  const ends = sorted.filter((value, index) => sorted[index + 1] !== value + 1)
  return starts.map((start, index) => start === ends[index] ? start : `${start}–${ends[index]}`).join(', ')
}

/** @param {Value} value */
export function bytes(value) {
  if (value == null) return UNKNOWN
  let unit = 0
  for (; value >= 1024 && unit < SIZE_UNITS.length - 1; unit++) value /= 1024
  return `${rounded(value)}\u00a0${SIZE_UNITS[unit]}`
}

/** @param {Value} value */
export function byteRate(value) {
  return value == null ? UNKNOWN : `${bytes(value)}/s`
}

/** @param {Value} value */
export function rate(value) {
  return value == null ? UNKNOWN : `${value < 1000 ? rounded(value) : shortNumber(value)}/s`
}

/** @param {Value} share From 0 to 1. */
export function percent(share) {
  return share == null ? UNKNOWN : `${Math.round(share * 100)}\u00a0%`
}

/** @param {Value} us */
export function latency(us) {
  if (us == null) return UNKNOWN
  if (us < 1000) return `${Math.round(us)}\u00a0µs`
  return us < 1e6 ? `${rounded(us / 1000)}\u00a0ms` : `${rounded(us / 1e6)}\u00a0s`
}

/** @param {Value} ms */
export function duration(ms) {
  if (ms == null) return UNKNOWN
  const seconds = Math.max(0, Math.floor(ms / 1000))
  if (seconds < 120) return `${seconds}\u00a0s`
  if (seconds < 2 * 3600) return `${Math.floor(seconds / 60)}\u00a0min`
  return seconds < 48 * 3600 ? `${Math.floor(seconds / 3600)}\u00a0h` : `${Math.floor(seconds / 86400)}\u00a0days`
}

/**
 * A time in the browser's zone: 2026-01-31 12:00:00.000. Clients choose timestamps, and one that no
 * calendar has stays a number.
 * @param {Value} ms Since the epoch.
 */
export function dateTime(ms) {
  if (ms == null || ms < 0) return UNKNOWN
  const local = new Date(ms - new Date(ms).getTimezoneOffset() * 60_000)
  return local.getUTCFullYear() <= 9999 ? local.toISOString().slice(0, -1).replace('T', ' ') : String(ms)
}

/**
 * The time of day: 12:00:00.
 * @param {number} ms Since the epoch.
 */
export function clock(ms) {
  return dateTime(ms).slice(11, 19)
}

/**
 * Text with a capital letter at its start and a full stop at its end.
 * @param {string} text
 */
export function sentence(text) {
  const trimmed = text.trim()
  // A first word such as `limit=0` or `admin.listen` is a name, and keeps its spelling.
  return trimmed.replace(/^[a-z](?=[a-z]*[ ,])/, first => first.toUpperCase()) + (/[.?!]$/.test(trimmed) ? '' : '.')
}
