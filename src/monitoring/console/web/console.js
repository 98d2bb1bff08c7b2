'use strict'

const REFRESH_MS = 2000
const $ = id => document.getElementById(id)

// Text is only ever set as text: names and records are chosen by clients.
function element(tag, properties = {}, ...children) {
  const made = Object.assign(document.createElement(tag), properties)
  made.append(...children)
  return made
}

const SIZES = ['B', 'KiB', 'MiB', 'GiB', 'TiB']
function bytes(count) {
  let unit = 0
  for (; count >= 1024 && unit < SIZES.length - 1; unit++) count /= 1024
  return `${count.toFixed(count < 10 && unit ? 1 : 0)} ${SIZES[unit]}`
}
const number = value => Math.round(value).toLocaleString('en')
const time = us => us == null ? '–' : us < 1000 ? `${us.toFixed(0)} µs` : us < 1e6 ? `${(us / 1000).toFixed(1)} ms` : `${(us / 1e6).toFixed(1)} s`

// Columns: [title, value of a row, whether it is a number].
function table(into, columns, rows, none) {
  if (!rows.length) return $(into).replaceChildren(element('p', { className: 'hint', textContent: none }))
  const head = element('tr', {}, ...columns.map(([title, , right]) =>
    element('th', { textContent: title, className: right ? 'number' : '' })))
  const body = rows.map(row => element('tr', {}, ...columns.map(([, value, right]) => {
    const shown = value(row)
    const cell = element('td', { className: right ? 'number' : '' })
    cell.append(shown)
    return cell
  })))
  $(into).replaceChildren(element('table', {}, element('thead', {}, head), element('tbody', {}, ...body)))
}
const leftOut = (title, count) => count ? `${title} (${number(count)} more are not shown)` : title
const flag = count => count ? element('span', { className: 'bad', textContent: number(count) }) : '0'

// The latency that a share of the requests kept to, between the bounds of its bucket.
function percentile(counts, bounds, share) {
  const all = counts.reduce((sum, n) => sum + n, 0)
  if (!all) return null
  let left = all * share
  for (let at = 0; at < counts.length; at++) {
    if (left <= counts[at]) {
      const from = at ? bounds[at - 1] : 0
      return from + ((bounds[at] ?? from) - from) * left / counts[at]
    }
    left -= counts[at]
  }
  return bounds.at(-1)
}

const key = partition => `${partition.topic}-${partition.partition}`
const since = (now, before) => now.map((count, at) => Math.max(0, count - (before?.[at] ?? 0)))
let last = null

function show(state, at) {
  const seconds = last ? (at - last.at) / 1000 : null
  const before = last?.state
  // A counter that begins again, as that of a partition on a new core, has grown by what it is.
  const rate = (now, then) => seconds && then != null ? (now >= then ? now - then : now) / seconds : 0
  const cluster = state.cluster
  $('broker').textContent = cluster ? `broker ${cluster.me}` : ''
  document.title = cluster ? `Millrace ${cluster.me}` : 'Millrace'

  const old = new Map((before?.cluster?.partitions ?? []).map(p => [key(p), p]))
  const topics = new Map()
  for (const p of cluster?.partitions ?? []) {
    const then = old.get(key(p))
    p.in = rate(p.appended, then?.appended)
    p.out = rate(p.read, then?.read)
    const topic = topics.get(p.topic) ?? { in: 0, out: 0, bytes: 0 }
    topics.set(p.topic, { in: topic.in + p.in, out: topic.out + p.out, bytes: topic.bytes + p.bytes })
  }
  cores(state, before, seconds, cluster?.partitions ?? [])

  const requests = state.requests.map(r => {
    const then = before?.requests.find(b => b.api === r.api)
    const counts = since(r.latencies, then?.latencies)
    return { api: r.api, counts, errors: r.errors, count: counts.reduce((sum, n) => sum + n, 0) }
  }).sort((a, b) => b.count - a.count)
  const latency = share => r => time(percentile(r.counts, state.bounds_us, share))
  table('request-table', [
    ['API', r => r.api],
    [seconds ? 'a second' : 'since the start', r => number(r.count / (seconds ?? 1)), true],
    ['p50', latency(0.5), true], ['p99', latency(0.99), true], ['p99.9', latency(0.999), true],
    ['errors in all', r => number(r.errors), true]
  ], requests, 'There were no requests.')

  if (cluster) {
    const traffic = name => topics.get(name) ?? { in: 0, out: 0, bytes: 0 }
    $('left-out').textContent = cluster.partitions_left_out
      ? `${number(cluster.partitions_left_out)} replicas with little traffic are not shown, and not in the sums of cores and topics.` : ''
    table('topic-table', [
      [leftOut('Topic', cluster.topics_left_out), t => element('a', { href: '#records', textContent: t.name, onclick: () => browse(t.name, 0) })],
      ['partitions', t => number(t.partitions), true], ['replicas', t => number(t.replicas), true],
      ['offline', t => flag(t.offline), true], ['under-replicated', t => flag(t.under_replicated), true],
      ['in here', t => `${bytes(traffic(t.name).in)}/s`, true], ['out here', t => `${bytes(traffic(t.name).out)}/s`, true],
      ['size here', t => bytes(traffic(t.name).bytes), true]
    ], cluster.topics, 'There are no topics.')
    table('group-table', [
      [leftOut('Group', cluster.groups_left_out), g => g.id], ['type', g => g.group_type], ['state', g => g.state], ['members', g => number(g.members), true],
      ['lag', g => number(g.lag) + (g.offsets_without_lag ? ` + that of ${number(g.offsets_without_lag)} partitions elsewhere` : ''), true]
    ], cluster.groups, cluster.groups_left_out
      ? `${number(cluster.groups_left_out)} groups were not reported in time.` : 'This broker coordinates no group.')
    table('node-table', [
      ['Node', n => `${n.id}${n.id === cluster.me ? ' (this one)' : ''}`],
      ['state', n => n.is_up ? 'up' : element('span', { className: 'bad', textContent: 'down' })],
      ['address', n => n.address], ['rack', n => n.rack || '–'],
      ['quorum', n => n.id === cluster.quorum_leader ? 'leader' : ''],
      ['leads', n => number(n.leads), true], ['replicas', n => number(n.replicas), true]
    ], cluster.nodes, '')
    $('topic-names').replaceChildren(...cluster.topics.map(t => element('option', { value: t.name })))
  }
  shares(state.shares, before?.shares, rate)
  table('setting-table', [['Setting', s => s[0]], ['value', s => s[1]]], state.settings, 'All settings have their defaults.')

  const offline = cluster?.offline ?? 0
  const down = (cluster?.nodes.filter(n => !n.is_up).length ?? 0) + state.cores.filter(c => !c || c.offline).length
  const trouble = [offline && `${number(offline)} partitions are offline`, down && `${number(down)} nodes or cores are down`].filter(Boolean)
  const hours = state.uptime_s / 3600
  const up = hours < 1 ? `${Math.floor(hours * 60)} min` : hours < 48 ? `${Math.floor(hours)} h` : `${Math.floor(hours / 24)} days`
  $('status').className = trouble.length ? 'bad' : ''
  $('status').textContent = trouble.join(', ') || `version ${state.version}, up for ${up}, ${number(state.connections)} connections`
  // Sums that lack a core would make the next ones seem to have grown by all that it ever did.
  if (state.cores.every(core => core)) last = { state, at }
}

const SHARE_EVENTS = {
  delivered: 'delivered', accepted: 'accepted', released: 'released', rejected: 'rejected', renewed: 'renewed',
  expired: 'lock expired', dead_letters: 'dead letter written', dead_letters_dropped: 'dead letter dropped'
}

function shares(now, before, rate) {
  $('shares').hidden = !now.delivered
  $('locked').textContent = `In the partitions that this broker leads. Locked now: ${number(now.locked)}.`
  table('share-table', [
    ['Records', name => SHARE_EVENTS[name]],
    ['a second', name => number(rate(now[name], before?.[name])), true],
    ['since the start', name => (name === 'dead_letters_dropped' ? flag : number)(now[name]), true]
  ], Object.keys(SHARE_EVENTS), '')
}

function cores(state, before, seconds, partitions) {
  const top = Math.max(...partitions.map(p => p.in + p.out), 0)
  const columns = state.cores.map((core, n) => {
    const own = partitions.filter(p => p.core === n)
    const heading = element('h3', {}, `Core ${n}`)
    const column = element('div', { className: 'core' }, heading)
    if (!core || core.offline) {
      column.append(element('p', { className: 'bad', textContent: core ? core.offline : 'does not answer' }))
      return column
    }
    const then = before?.cores[n]
    const busy = seconds && then ? Math.min(1, (core.busy_s - then.busy_s) / seconds) : 0
    heading.append(element('span', { textContent: `${Math.round(busy * 100)} %` }))
    const sum = field => own.reduce((all, p) => all + p[field], 0)
    const write = time(percentile(since(core.writes, then?.writes), state.bounds_us, 0.99))
    const cells = own.map(p => {
      const share = top ? (p.in + p.out) / top : 0
      const heat = share > 0.3 ? 'hot' : share > 0.02 ? 'warm' : ''
      const title = `${key(p)}: in ${bytes(p.in)}/s, out ${bytes(p.out)}/s, ${bytes(p.bytes)}`
      return element('button', {
        title, ariaLabel: title, onclick: () => browse(p.topic, p.partition),
        className: [heat, p.is_leader && 'leads', p.is_offline && 'offline'].filter(Boolean).join(' ')
      })
    })
    column.append(
      element('meter', { min: 0, max: 1, high: 0.85, value: busy, title: 'busy' }),
      element('p', { textContent: `${number(core.partitions)} replicas · in ${bytes(sum('in'))}/s · out ${bytes(sum('out'))}/s · flush p99 ${write} · journal ${Math.round(100 * core.journal_used / core.journal_size)} %` }),
      element('div', { className: 'cells' }, ...cells))
    return column
  })
  $('core-map').replaceChildren(...columns)
}

const form = $('browse')
let next = null

// Also for links: /?topic=orders&partition=3
function browse(topic, partition) {
  form.topic.value = topic
  form.partition.value = partition
  form.from.value = 'last'
  form.at.value = 20
  location.hash = 'records'
  records('last', 20)
}

async function records(from, at) {
  const asked = new URLSearchParams({ topic: form.topic.value, partition: form.partition.value, [from]: at })
  const isCommitted = form.committed.checked
  if (isCommitted) asked.set('isolation', 'read_committed')
  const answer = await fetch(`console/records?${asked}`).catch(() => null)
  $('next').hidden = true
  if (!answer?.ok) {
    $('range').textContent = answer ? await answer.text() : 'The broker does not answer.'
    return $('record-table').replaceChildren()
  }
  const found = await answer.json()
  next = found.next
  $('next').hidden = next >= (isCommitted ? found.last_stable_offset : found.high_watermark)
  const open = found.last_stable_offset < found.high_watermark ? ` A transaction is open from offset ${found.last_stable_offset}.` : ''
  $('range').textContent = `${found.high_watermark > found.log_start ? `Offsets ${found.log_start} to ${found.high_watermark - 1}.`
    : 'No records.'}${open} ${found.damage ?? ''}`
  const data = value => value === null ? element('span', { className: 'hint', textContent: 'null' })
    : element('span', { className: 'data', textContent: value })
  table('record-table', [
    ['offset', r => String(r.offset), true], ['time', r => r.timestamp < 0 ? '–' : new Date(r.timestamp).toISOString()],
    ['key', r => data(r.key)], ['value', r => data(r.value)],
    ['headers', r => data(r.headers.map(([name, value]) => `${name}: ${value}`)
      .concat(r.headers_left_out ? `(${number(r.headers_left_out)} more are not shown)` : []).join('\n'))]
  ], found.records, 'There are no records from there on.')
}

form.onsubmit = event => {
  event.preventDefault()
  const from = form.from.value
  const at = from === 'time' ? Date.parse(form.at.value) : Number(form.at.value)
  if (Number.isFinite(at)) return records(from, at)
  $('range').textContent = from === 'time' ? 'Write a time as 2026-01-31T12:00:00Z.' : 'Write a number.'
}
form.from.onchange = () => {
  form.at.value = { last: 20, offset: 0, time: new Date(Date.now() - 3600000).toISOString().slice(0, 19) + 'Z' }[form.from.value]
}
$('next').onclick = () => records('offset', next)

async function refresh() {
  if (!document.hidden) {
    try {
      const answer = await fetch('console/state')
      if (!answer.ok) throw new Error(await answer.text())
      show(await answer.json(), performance.now())
    } catch (error) {
      $('status').className = 'bad'
      $('status').textContent = `The broker does not answer: ${error.message}`
    }
  }
  setTimeout(refresh, REFRESH_MS)
}
refresh()

const linked = new URLSearchParams(location.search)
if (linked.has('topic')) browse(linked.get('topic'), linked.get('partition') ?? 0)
