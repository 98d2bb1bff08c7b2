// Small parts that several pages share.

import { href } from './address.js'
import { h } from './dom.js'
import { number, ranges, UNKNOWN } from './format.js'

/** @import { Child, Children } from './dom.js' */
/** @import { Value } from './format.js' */
/** @typedef {'good' | 'warning' | 'bad' | 'neutral'} Tone */

/**
 * A name that a user has chosen. Its writing direction does not affect the text around it.
 * @param {string | null | undefined} text
 */
export function name(text) {
  if (text == null) return UNKNOWN
  return text ? h('bdi', { class: 'name' }, text) : soft('(empty)')
}

/** @param {Children} children */
export function soft(...children) {
  return h('span', { class: 'soft' }, children)
}

/** @param {string} text */
export function code(text) {
  return h('code', {}, text)
}

/**
 * Text with `code spans` as in Markdown. A backtick without a partner stays.
 * @param {string} text
 */
export function withCode(text) {
  return text.split(/`([^`]+)`/).map((part, index) => index % 2 ? code(part) : part)
}

/** @param {string} topic */
export function topicLink(topic) {
  return h('a', { href: href('topic', { name: topic }) }, name(topic))
}

/** @param {string} id */
export function groupLink(id) {
  return h('a', { href: href('group', { id }) }, name(id))
}

/** @param {Value} node */
export function nodeLink(node) {
  return node == null ? UNKNOWN : h('a', { href: href('cores', { node }) }, `Node\u00a0${node}`)
}

/**
 * @param {string} text
 * @param {Tone} tone
 */
export function badge(text, tone = 'neutral') {
  return h('span', { class: `badge ${tone}` }, text)
}

/**
 * A count of something that should not exist.
 * @param {Value} value
 * @param {Tone} tone
 */
export function alarming(value, tone = 'bad') {
  return value ? badge(number(value), tone) : number(value)
}

/**
 * @param {Tone} tone
 * @param {Children} children
 */
export function notice(tone, ...children) {
  return h('p', { class: `notice ${tone}` }, children)
}

/** @param {Children} children */
export function hint(...children) {
  return h('p', { class: 'hint' }, children)
}

/**
 * What stands in for a list that has no entries.
 * @param {Children} children
 */
export function empty(...children) {
  return h('p', { class: 'empty' }, children)
}

/**
 * @param {Child} title
 * @param {Children} remarks Shown beside the title.
 */
export function heading(title, ...remarks) {
  return h('div', { class: 'heading', 'data-key': 'heading' }, h('h1', {}, title), remarks)
}

/**
 * @param {string} title
 * @param {Children} children
 */
export function section(title, ...children) {
  return h('section', { class: 'panel', 'data-key': title, 'aria-label': title }, h('h2', {}, title), children)
}

/** @param {Children} children */
export function panel(...children) {
  return h('section', { class: 'panel' }, children)
}

/**
 * Partitions by topic, with runs of numbers as ranges: orders 0–3, 7.
 * @param {{ topic: string, partitions: number[] }[]} topics
 */
export function assignment(topics) {
  if (!topics.length) return UNKNOWN
  return topics.map(({ topic, partitions }) => h('div', {}, topicLink(topic), ' ', ranges(partitions)))
}

/**
 * The main figures of a page.
 * @param {[label: string, value: Child, remark?: Child][]} entries
 */
export function figures(entries) {
  return h('dl', { class: 'figures' }, entries.map(([label, value, remark]) =>
    h('div', { class: 'panel' }, h('dt', {}, label), h('dd', {}, value), remark && h('dd', { class: 'soft' }, remark))))
}

/** @param {Children} children */
export function charts(...children) {
  return h('div', { class: 'charts', 'data-key': 'charts' }, children)
}

/**
 * Links to the parts of a page.
 * @param {string} label
 * @param {(readonly [text: string, address: string, isCurrent: boolean])[]} entries
 */
export function tabs(label, entries) {
  return h('nav', { class: 'tabs', 'aria-label': label }, entries.map(([text, address, isCurrent]) =>
    h('a', { href: address, 'aria-current': isCurrent && 'page' }, text)))
}

/**
 * @param {Record<string, string>} choices Texts by value.
 * @param {string | null} chosen
 */
export function options(choices, chosen) {
  return Object.entries(choices).map(([value, text]) =>
    h('option', { value, selected: value === (chosen ?? '') }, text))
}
