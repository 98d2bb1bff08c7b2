// Who may do what: users and ACLs.

import { href } from '../ui/address.js'
import { get } from '../ui/api.js'
import { h } from '../ui/dom.js'
import { number } from '../ui/format.js'
import { list, listParameters } from '../ui/table.js'
import { badge, code, heading, hint, name, panel, soft } from '../ui/widgets.js'

/** @import { Page } from '../console.js' */
/** @import { Column } from '../ui/table.js' */
/** @typedef {{ name: string, is_super_user: boolean, mechanisms: { name: string, iterations: number }[] }} User */
/**
 * @typedef {object} Acl
 * @property {string} principal
 * @property {string} host
 * @property {string} resource_type
 * @property {string} pattern_type
 * @property {string} resource_name
 * @property {string} operation
 * @property {string} permission
 */

/** @type {Column<User>[]} */
const USER_COLUMNS = [
  { title: 'User', sort: 'name', cell: user => [name(user.name), user.is_super_user && [' ', badge('super user')]] },
  {
    title: 'Mechanisms', kind: 'wide',
    cell: user => user.mechanisms.map(mechanism =>
      h('div', {}, mechanism.name, soft(` ${number(mechanism.iterations)} iterations`))),
  },
  { title: 'ACLs', cell: user => h('a', { href: href('acls', { user: user.name }) }, 'Show') },
]

/** @type {Column<Acl>[]} */
const ACL_COLUMNS = [
  { title: 'Principal', sort: 'principal', cell: acl => name(acl.principal) },
  {
    title: 'Permission', sort: 'permission',
    cell: acl => badge(words(acl.permission), acl.permission === 'ALLOW' ? 'good' : 'bad'),
  },
  { title: 'Operation', sort: 'operation', cell: acl => words(acl.operation) },
  { title: 'Resource type', sort: 'resource_type', cell: acl => words(acl.resource_type) },
  {
    title: 'Resource', sort: 'resource_name', kind: 'wide',
    cell: acl => [acl.pattern_type === 'PREFIXED' && [badge('prefix'), ' '], name(acl.resource_name)],
  },
  { title: 'Host', sort: 'host', cell: acl => name(acl.host) },
]

/**
 * "Describe configs" for DESCRIBE_CONFIGS.
 * @param {string} constant
 */
function words(constant) {
  return constant[0] + constant.slice(1).toLowerCase().replaceAll('_', ' ')
}

/** @type {Page} */
export async function usersPage(query, signal) {
  const response = await get('users', listParameters(query), signal)
  const users = list({
    query, response, noun: 'user', filter: 'name', columns: USER_COLUMNS, key: user => user.name, defaultSort: 'name',
    none: ['There are no users with a password. Add one with ', code('millrace user add NAME'), '.'],
  })
  return { title: 'Users', content: [heading('Users'), panel(users)], responses: [response] }
}

/**
 * @param {boolean} isEnforced
 * @param {string | null} user
 */
function noAcls(isEnforced, user) {
  if (!isEnforced) {
    return ['ACLs are off, so every client may do everything. Set ', code('authorizer.class.name'), ' to turn them on.']
  }
  return [`There are no ACLs${user === null ? '' : ' for this user'}. Add one with `, code('millrace acl add'), '.']
}

/** @type {Page} */
export async function aclsPage(query, signal) {
  const user = query.get('user')
  const response = await get('acls', { ...listParameters(query), user }, signal)
  const acls = list({
    query, response, noun: 'ACL', filter: 'principal, resource or host', defaultSort: 'principal',
    columns: ACL_COLUMNS, key: acl => JSON.stringify(acl),
    none: noAcls(response.is_enforced, user),
  })
  const scope = user !== null && hint('These are the ACLs of ', name(user), ', and those for every user. ',
    h('a', { href: href('acls') }, 'Show all ACLs'))
  return { title: 'ACLs', content: [heading('ACLs'), scope, panel(acls)], responses: [response] }
}
