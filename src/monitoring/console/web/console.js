// The frame of the console: it shows the page that the address names, and keeps it up to date.

import { aclsPage, usersPage } from './pages/access.js'
import { clientsPage } from './pages/clients.js'
import { coresPage } from './pages/cores.js'
import { groupPage } from './pages/group.js'
import { groupsPage } from './pages/groups.js'
import { mirrorsPage } from './pages/mirrors.js'
import { overviewPage } from './pages/overview.js'
import { showRecords } from './pages/records.js'
import { schemasPage, subjectPage } from './pages/schemas.js'
import { topicClientsPage, topicGroupsPage, topicPage, topicRecordsPage, topicSettingsPage } from './pages/topic.js'
import { topicsPage } from './pages/topics.js'
import { transactionsPage } from './pages/transactions.js'
import { current, followRecordsLink, href } from './ui/address.js'
import { pause, RequestError } from './ui/api.js'
import { byId, h, spelledOut } from './ui/dom.js'
import { clock } from './ui/format.js'
import { gapNotices } from './ui/gaps.js'
import { patch } from './ui/patch.js'
import { empty, heading, notice, soft } from './ui/widgets.js'

/** @import { Child } from './ui/dom.js' */
/** @import { Gaps } from './ui/gaps.js' */
/**
 * @typedef {object} View
 * @property {string} title
 * @property {Child} content
 * @property {Gaps[]} responses What the content was made from.
 */
/** @typedef {(query: URLSearchParams, signal: AbortSignal) => Promise<View>} Page */
/**
 * @typedef {object} Route
 * @property {string} menu The entry of the menu that it belongs to.
 * @property {Page} page
 * @property {(container: HTMLElement, query: URLSearchParams, signal: AbortSignal) => void} [live]
 *   A part below the page that updates itself.
 */

const REFRESH_MS = 2000
/** A filter is sent when the user has not typed for this long. */
const TYPING_MS = 150

/** The first route of each entry is where the menu leads. */
const ROUTES = new Map(/** @type {[string, Route][]} */ ([
  ['', { menu: 'Overview', page: overviewPage }],
  ['cores', { menu: 'Cores', page: coresPage }],
  ['topics', { menu: 'Topics', page: topicsPage }],
  ['topic', { menu: 'Topics', page: topicPage }],
  ['topic/records', { menu: 'Topics', page: topicRecordsPage, live: showRecords }],
  ['topic/clients', { menu: 'Topics', page: topicClientsPage }],
  ['topic/groups', { menu: 'Topics', page: topicGroupsPage }],
  ['topic/settings', { menu: 'Topics', page: topicSettingsPage }],
  ['groups', { menu: 'Groups', page: groupsPage }],
  ['group', { menu: 'Groups', page: groupPage }],
  ['clients', { menu: 'Clients', page: clientsPage }],
  ['transactions', { menu: 'Transactions', page: transactionsPage }],
  ['schemas', { menu: 'Schemas', page: schemasPage }],
  ['subject', { menu: 'Schemas', page: subjectPage }],
  ['mirrors', { menu: 'Mirrors', page: mirrorsPage }],
  ['users', { menu: 'Users', page: usersPage }],
  ['acls', { menu: 'ACLs', page: aclsPage }],
]))

/** @type {Route} */
const UNKNOWN_ROUTE = {
  menu: '',
  page: async () => ({
    title: 'No such page',
    content: [heading('No such page'), empty('The console has no page at this address. Choose one from the menu.')],
    responses: [],
  }),
}

/** Ends the requests of the address that is shown. */
let visit = new AbortController()
/** The page and its topic or group, if it is on the screen. Sorting or filtering keeps it. */
let shownSubject = /** @type {string | null} */ (null)
let updatedAt = 0
let isPaused = false

/**
 * Shows the current address, and refreshes it until the address changes.
 * @param {boolean} isTyping Whether the address has changed because of a filter.
 */
async function open(isTyping) {
  visit.abort()
  const { signal } = visit = new AbortController()
  const { page, query } = current()
  const route = ROUTES.get(page) ?? UNKNOWN_ROUTE
  const subject = JSON.stringify([page, query.get('name'), query.get('id')])
  showMenu(route)
  byId('main').ariaBusy = 'true'
  if (isTyping) await pause(TYPING_MS, signal)
  for (let hasArrived = false; !signal.aborted; await pause(REFRESH_MS, signal)) {
    if (hasArrived && isPaused) continue
    try {
      const view = await route.page(query, signal)
      if (signal.aborted) return
      showView(view, subject)
      if (!hasArrived) arrive(route, query, signal, isTyping)
      hasArrived = true
    } catch (error) {
      if (signal.aborted) return
      showError(error, route, subject)
      if (isFinal(error)) visit.abort()
    }
    byId('main').ariaBusy = null
  }
}

/**
 * @param {View} view
 * @param {string} subject
 */
function showView({ title, content, responses }, subject) {
  const isNew = subject !== shownSubject
  shownSubject = subject
  updatedAt = Date.now()
  document.title = `${spelledOut(title)} · Millrace`
  patch(byId('notices'), gapNotices(responses))
  patch(byId('page'), content)
  byId('page').classList.remove('stale')
  showRefresh()
  if (!isNew) return
  byId('live').replaceChildren()
  scrollTo(0, history.state?.scrollY ?? 0)
  // The link that led here may be gone, and the keyboard would start again at the menu.
  if (document.activeElement === document.body) byId('main').focus({ preventScroll: true })
}

/**
 * Runs once, when an address is first on the screen.
 * @param {Route} route
 * @param {URLSearchParams} query
 * @param {AbortSignal} signal
 * @param {boolean} isTyping
 */
function arrive(route, query, signal, isTyping) {
  route.live?.(byId('live'), query, signal)
  // After the back button the fields show the address, and not what was typed since.
  if (!isTyping) for (const form of document.forms) form.reset()
}

/**
 * Whether the request was wrong or is not allowed. Repeating it would only fill the audit log.
 * @param {unknown} error
 */
function isFinal(error) {
  return error instanceof RequestError && !error.isTransient && error.status !== 404
}

/**
 * @param {unknown} error
 * @param {Route} route
 * @param {string} subject
 */
function showError(error, route, subject) {
  if (!(error instanceof RequestError)) reportError(error)
  const message = error instanceof RequestError ? error.message : `The console cannot show this page: ${error}.`
  const keepsContent = subject === shownSubject
  patch(byId('notices'), notice('bad', message, keepsContent && ` The page shows the state of ${clock(updatedAt)}.`))
  byId('page').classList.toggle('stale', keepsContent)
  if (keepsContent) return
  shownSubject = null
  document.title = 'Millrace'
  const next = isFinal(error) ? 'Choose another page, or reload this one.' : 'The console keeps trying.'
  patch(byId('page'), [heading(route.menu), empty(next)])
  byId('live').replaceChildren()
}

/** @param {Route} shown */
function showMenu(shown) {
  const entries = [...ROUTES].filter(([, route], index, all) => route.menu !== all[index - 1]?.[1].menu)
  patch(byId('menu'), entries.map(([page, { menu }]) =>
    h('a', { href: href(page), 'aria-current': menu === shown.menu && 'page' }, menu)))
}

function showRefresh() {
  const toggle = () => {
    isPaused = !isPaused
    showRefresh()
  }
  // Parts that update themselves look at this.
  byId('refresh').toggleAttribute('data-paused', isPaused)
  patch(byId('refresh'), [
    soft(`${isPaused ? 'Paused' : 'Updated'} ${clock(updatedAt)}`),
    h('button', { type: 'button', onclick: toggle }, isPaused ? 'Resume' : 'Pause'),
  ])
}

// The browser would restore the position before the content has arrived.
history.scrollRestoration = 'manual'
addEventListener('scrollend', () => history.replaceState({ scrollY }, ''))
addEventListener('hashchange', () => open(false))
addEventListener('addressreplaced', () => open(true))
followRecordsLink()
open(false)
