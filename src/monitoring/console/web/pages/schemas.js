// The subjects of the built-in schema registry, their versions, and what has changed between those.

import { changed, go, href } from '../ui/address.js'
import { get } from '../ui/api.js'
import { h, multiline } from '../ui/dom.js'
import { number, plain, sentence } from '../ui/format.js'
import { list, listParameters } from '../ui/table.js'
import { code, figures, heading, name, notice, options, panel, section, soft } from '../ui/widgets.js'

/** @import { Page } from '../console.js' */
/** @import { Column } from '../ui/table.js' */
/** @typedef {{ sign: '+' | '-' | ' ', text: string }} Line */

/** @type {Record<string, string>} */
const FORMATS = { AVRO: 'Avro', JSON: 'JSON Schema', PROTOBUF: 'Protobuf' }
const LINE_TAGS = { '+': 'ins', '-': 'del', ' ': 'div' }
/** A comparison is repeated only after this time, because it can take the registry a second. */
const COMPARISON_KEPT_MS = 60_000

/** @type {Column<{ name: string, version: number, id: number, format: string }>[]} */
const COLUMNS = [
  { title: 'Subject', sort: 'name', cell: row => h('a', { href: href('subject', { name: row.name }) }, name(row.name)) },
  { title: 'Format', sort: 'format', cell: row => FORMATS[row.format] },
  { title: 'Latest version', sort: 'version', kind: 'number', cell: row => plain(row.version) },
  { title: 'Schema id', sort: 'id', kind: 'number', cell: row => plain(row.id) },
]

let kept = { key: '', at: 0, schema: /** @type {any} */ (null) }

/** @type {Page} */
export async function schemasPage(query, signal) {
  const response = await get('schemas', listParameters(query), signal)
  const off = ['The schema registry is off. Set ', code('registry.listen'), ' on all brokers to turn it on.']
  const none = ['There are no subjects that you may see. Add one with ', code('millrace schema register'), '.']
  const subjects = list({
    query, response, noun: 'subject', filter: 'subject', columns: COLUMNS, key: row => row.name, defaultSort: 'name',
    none: response.is_on ? none : off,
  })
  return { title: 'Schemas', content: [heading('Schemas'), panel(subjects)], responses: [response] }
}

/**
 * @param {string} label
 * @param {'version' | 'since'} parameter
 * @param {number[]} versions
 * @param {number} chosen
 */
function versionChoice(label, parameter, versions, chosen) {
  const texts = Object.fromEntries(versions.map(version => [version, `Version ${version}`]))
  const onchange = (/** @type {{ target: HTMLSelectElement }} */ { target }) =>
    go(changed({ since: null, [parameter]: target.value }))
  return h('label', { 'data-key': parameter },
    soft(`${label} `), h('select', { name: parameter, onchange }, options(texts, String(chosen))))
}

/**
 * @param {number} reader
 * @param {number} writer
 * @param {string[]} reasons
 */
function verdict(reader, writer, reasons) {
  if (!reasons.length) return notice('good', `Version ${reader} can read data of version ${writer}.`)
  const each = reasons.map(reason => [' ', name(sentence(reason))])
  return notice('warning', `Version ${reader} cannot read data of version ${writer}.`, each)
}

/** @type {Page} */
export async function subjectPage(query, signal) {
  const subject = await get('subject', { name: query.get('name') ?? '' }, signal)
  const asked = { name: subject.name, version: query.get('version') ?? subject.versions.at(-1), since: query.get('since') }
  const key = JSON.stringify([asked, subject.versions])
  if (kept.key !== key || Date.now() - kept.at > COMPARISON_KEPT_MS) {
    kept = { key, at: Date.now(), schema: await get('schema', asked, signal) }
  }
  const { version, since, id, schemaType, backward, forward } = kept.schema
  const lines = /** @type {Line[]} */ (kept.schema.lines)
  const content = [
    heading(name(subject.name), soft('subject')),
    figures([
      ['Versions', number(subject.versions.length)],
      ['Compatibility', subject.compatibility.toLowerCase().replace('_', ' ')],
      ['Mode', subject.mode.toLowerCase().replace('_', ' ')],
      ['Format', FORMATS[schemaType]],
      ['Schema id', plain(id), `of version ${version}`],
    ]),
    section('Schema',
      // The frame resets forms, so that they follow the back button.
      h('form', { class: 'toolbar' },
        versionChoice('Show', 'version', subject.versions, version),
        subject.versions.length > 1 && versionChoice('Compare with', 'since', subject.versions, since ?? version)),
      since != null && since !== version &&
        h('div', { class: 'notices' }, verdict(version, since, backward), verdict(since, version, forward)),
      h('div', { class: 'schema data' }, lines.map(({ sign, text }) => h(LINE_TAGS[sign], {}, multiline(text))))),
  ]
  return { title: `Subject ${subject.name}`, content, responses: [subject] }
}
