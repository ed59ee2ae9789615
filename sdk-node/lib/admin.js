// Administration of the cluster: members, sessions, access, and the components of recipes. Absent: backups, which the
// command line does.
const check = require('./check')
const { toResult } = require('./json')
const { request, waiting } = require('./recipe')

/** Administers the cluster. Any node takes any request and passes on what only the leader can do. */
class Admin {
  #client

  constructor(client) {
    this.#client = client
  }

  async #request(name, args, options, table) {
    const { signal, ...more } = check.options(options, { ...table, ...waiting, timeoutMs: check.positive })
    return toResult(await request(this.#client, `admin.${name}`, { ...args, ...more }, signal))
  }

  async status(options) {
    return this.#request('status', {}, options)
  }

  /** Creates the cluster from the nodes that the asked node was started with, or from that node alone. */
  async init(options) {
    return this.#request('init', {}, options, { single: check.flag })
  }

  async addMember(peerAddress, options) {
    const args = { peerAddress: check.text('peerAddress', peerAddress) }
    return this.#request('add_member', args, options, { voter: check.flag })
  }

  async promoteMember(id, options) {
    return this.#request('promote_member', { id: check.positive('id', id) }, options)
  }

  async removeMember(id, options) {
    return this.#request('remove_member', { id: check.positive('id', id) }, options)
  }

  async replaceMember(oldId, newId, options) {
    const args = { old: check.positive('oldId', oldId), new: check.positive('newId', newId) }
    return this.#request('replace_member', args, options)
  }

  async transferLeader(options) {
    return this.#request('transfer_leader', {}, options, { to: check.positive })
  }

  /** Returns a token with which a new node joins the cluster. */
  async joinToken(options) {
    return this.#request('join_token', {}, options)
  }

  /** Returns one page of sessions; `after` is the last session of the page before. */
  async sessions(options) {
    return this.#request('sessions', {}, options, { after: check.id, limit: check.positive })
  }

  /** Closes a session: its ephemeral znodes and leases go at once. */
  async closeSession(session, options) {
    return BigInt(await this.#request('close_session', { session: check.id('session', session) }, options))
  }

  /** Returns the identities, roles and grants of this client. */
  async whoAmI(options) {
    return this.#request('who_am_i', {}, options)
  }

  /** Returns all grants, roles and tokens. */
  async access(options) {
    return this.#request('access', {}, options)
  }

  /** Returns whether an identity, or this client, has a grant such as `write:/billing`. */
  async testAccess(grant, options) {
    return this.#request('test_access', { grant: check.text('grant', grant) }, options, { identity: check.text })
  }

  async #changeAccess(name, args, options) {
    return BigInt(await this.#request(name, args, options))
  }

  /** Sets whether reading, writing and calling need a grant. */
  async requireGrants(required, options) {
    return this.#changeAccess('require_grants', { required: check.flag('required', required) }, options)
  }

  /** Gives grants such as `read:/config` or `members` to an identity or a role. */
  async grant(identity, grants, options) {
    const args = { identity: check.text('identity', identity), grants: check.texts('grants', grants) }
    return this.#changeAccess('grant', args, options)
  }

  async revoke(identity, grants, options) {
    const args = { identity: check.text('identity', identity), grants: check.texts('grants', grants) }
    return this.#changeAccess('revoke', args, options)
  }

  /** Makes a role: a named set of grants. */
  async createRole(role, grants, options) {
    const args = { role: check.text('role', role), grants: check.texts('grants', grants) }
    return this.#changeAccess('create_role', args, options)
  }

  async removeRole(role, options) {
    return this.#changeAccess('remove_role', { role: check.text('role', role) }, options)
  }

  async giveRole(role, identity, options) {
    const args = { role: check.text('role', role), identity: check.text('identity', identity) }
    return this.#changeAccess('give_role', args, options)
  }

  async takeRole(role, identity, options) {
    const args = { role: check.text('role', role), identity: check.text('identity', identity) }
    return this.#changeAccess('take_role', args, options)
  }

  /** Makes a token. Only this result has its secret; `validMs`: how long it is valid. */
  async createToken(name, grants, options) {
    const args = { name: check.text('name', name), grants: check.texts('grants', grants) }
    return this.#request('create_token', args, options, { validMs: check.positive, note: check.text })
  }

  /** Revokes a token: it stops working at once, on open connections too. */
  async revokeToken(name, options) {
    return this.#changeAccess('revoke_token', { name: check.text('name', name) }, options)
  }

  /** Returns the last entries of the audit log of the node that answers. */
  async audit(options) {
    return this.#request('audit', {}, options, { last: check.positive })
  }

  /** Waits until the standard recipes are active. */
  async standardRecipes(options) {
    return this.#request('standard_recipes', {}, options)
  }

  /** Lists instances and components of recipes. */
  async recipes(options) {
    return this.#request('recipes', {}, options, { instance: check.text })
  }

  /** Installs the component in this file. */
  async install(file, options) {
    return this.#request('install', { file: check.file('file', file) }, options)
  }

  async uninstall(component, options) {
    return this.#request('uninstall', { component: check.text('component', component) }, options)
  }

  /** Runs an instance with this component. */
  async activate(instance, component, options) {
    const args = { instance: check.text('instance', instance), component: check.text('component', component) }
    return this.#request('activate', args, options, { config: check.json })
  }

  /** Creates an instance with the component of another. */
  async createInstance(instance, like, options) {
    const args = { instance: check.text('instance', instance), like: check.text('like', like) }
    return this.#request('create_instance', args, options, { config: check.json })
  }

  #instance(name, instance, options) {
    return this.#request(name, { instance: check.text('instance', instance) }, options)
  }

  async waitForMigration(instance, options) {
    return this.#instance('wait_for_migration', instance, options)
  }

  async rollback(instance, options) {
    return this.#instance('rollback', instance, options)
  }

  async suspend(instance, options) {
    return this.#instance('suspend', instance, options)
  }

  async resume(instance, options) {
    return this.#instance('resume', instance, options)
  }

  async deactivate(instance, options) {
    return this.#instance('deactivate', instance, options)
  }

  async removeInstance(instance, options) {
    return this.#instance('remove_instance', instance, options)
  }

  /** Lists the names of the isolated namespaces. */
  async namespaces(options) {
    return this.#request('namespaces', {}, options)
  }

  /** Creates a namespace with its own znodes, locks and queues. Clients use it with `?namespace=NAME`. */
  async createNamespace(name, options) {
    await this.#request('create_namespace', { name: check.text('name', name) }, options)
  }

  /** Removes an isolated namespace with everything in it. */
  async removeNamespace(name, options) {
    await this.#request('remove_namespace', { name: check.text('name', name) }, options)
  }
}

module.exports = { Admin }
