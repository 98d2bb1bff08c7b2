// The addresses of pages: #/topic?name=orders&sort=size. They follow the #, so they need no routes
// on the broker and work behind a proxy that adds a prefix. Names are in the query because a group
// may be called anything, also "..".

/** @typedef {Record<string, string | number | null | undefined>} Parameters */
/** @typedef {{ page: string, query: URLSearchParams }} Address */

/**
 * A query without the parameters that have no value.
 * @param {Parameters} parameters
 */
export function queryOf(parameters) {
  const given = Object.entries(parameters).filter(([, value]) => value != null)
  return String(new URLSearchParams(given.map(([name, value]) => [name, String(value)])))
}

/**
 * @param {string} page
 * @param {Parameters} parameters
 */
export function href(page, parameters = {}) {
  const query = queryOf(parameters)
  return `#/${page}${query && '?'}${query}`
}

/** @returns {Address} */
export function current() {
  const [, page, query] = /^#?\/?([^?]*)\??(.*)$/s.exec(location.hash) ?? []
  return { page, query: new URLSearchParams(query) }
}

/**
 * The current address with some parameters changed. Null removes one.
 * @param {Parameters} changes
 */
export function changed(changes) {
  const { page, query } = current()
  return href(page, { ...Object.fromEntries(query), ...changes })
}

/**
 * Goes to an address, or loads it again if it is the current one.
 * @param {string} address
 */
export function go(address) {
  if (address === location.hash) dispatchEvent(new Event('hashchange'))
  else location.hash = address
}

/**
 * Goes to an address without a new entry in the history, as while the user types a filter.
 * @param {string} address
 */
export function replace(address) {
  history.replaceState(history.state, '', address)
  dispatchEvent(new Event('addressreplaced'))
}

/** Makes a link of the form /?topic=orders&partition=3 lead to the records of that partition. */
export function followRecordsLink() {
  const linked = new URLSearchParams(location.search)
  if (!linked.has('topic')) return
  const records = href('topic/records', { name: linked.get('topic'), partition: linked.get('partition') ?? 0 })
  history.replaceState(null, '', location.pathname + records)
}
