/** Administration of the cluster. */
import type { Json, Waiting } from './leases'

export interface AdminOptions extends Waiting {
  /** How long the request may take; one minute by default. */
  timeoutMs?: number
}

export interface ClusterMember {
  id: number
  role: string
  reachable: boolean
  appliedZxid: bigint
  lagEntries: number
  clientAddress: string
  peerAddress: string
  httpAddress: string
  version: string
  diskLow: boolean
  /** Its name in the configuration; may be empty. */
  name: string
}

export interface ClusterStatus {
  /** The cluster's id in hex digits. */
  cluster: string | null
  healthy: boolean
  joint: boolean
  /** How many voters may fail. */
  faultMargin: number
  leader: number | null
  term: bigint
  /** The node that answered. */
  node: number | null
  appliedZxid: bigint
  committedIndex: bigint
  appliedIndex: bigint
  digest: string
  sessions: number
  znodes: number
  dataBytes: number
  watches: number
  version: string
  featureLevel: number
  members: ClusterMember[]
  warnings: string[]
}

export interface ClusterMembership {
  leader: number | null
  members: ClusterMember[]
}

export interface SessionInfo {
  session: bigint
  timeoutMs: number
  node: number | null
  ephemerals: number
  /** Where its client connects from; null if it isn't connected. */
  address: string | null
}

export interface RecipeInstance {
  instance: string
  status: string
  parked: number
  timers: number
}

export interface RecipeComponent {
  component: string
  name: string
  version: string
  bytes: number
}

export interface WhoAmI {
  identities: string[]
  /** With those of its roles. */
  grants: string[]
  roles: string[]
  /** Whether the node's configuration lets it administrate without a grant. */
  administrator: boolean
  grantsRequired: boolean
}

export interface Access {
  /** Whether reading, writing and calling need a grant. */
  grantsRequired: boolean
  holders: { identity: string; grants: string[]; roles: string[] }[]
  tokens: { name: string; grants: string[]; expiresMs: number | null; note: string }[]
}

export interface AccessTest {
  granted: boolean
  grantsRequired: boolean
  /** Whether the znode's ACL refuses it all the same. */
  aclRefuses: boolean
}

export interface Admin {
  status(options?: AdminOptions): Promise<ClusterStatus>
  /** Creates the cluster from the nodes that the asked node was started with; `single`: from that node alone. */
  init(options?: AdminOptions & { single?: boolean }): Promise<ClusterMember[]>
  addMember(peerAddress: string, options?: AdminOptions & { voter?: boolean }): Promise<ClusterMembership>
  promoteMember(id: number, options?: AdminOptions): Promise<ClusterMembership>
  removeMember(id: number, options?: AdminOptions): Promise<ClusterMembership>
  replaceMember(oldId: number, newId: number, options?: AdminOptions): Promise<ClusterMembership>
  transferLeader(options?: AdminOptions & { to?: number }): Promise<ClusterMembership>
  /** Returns a token with which a new node joins the cluster. */
  joinToken(options?: AdminOptions): Promise<{ joinToken: string; validSeconds: number }>
  /** Returns one page of sessions; `after` is the last session of the page before. */
  sessions(
    options?: AdminOptions & { after?: bigint; limit?: number },
  ): Promise<{ sessions: SessionInfo[]; more: boolean }>
  /** Closes a session: its ephemeral znodes and leases go at once. */
  closeSession(session: bigint, options?: AdminOptions): Promise<bigint>
  /** Returns the identities, roles and grants of this client. */
  whoAmI(options?: AdminOptions): Promise<WhoAmI>
  /** Returns all grants, roles and tokens. */
  access(options?: AdminOptions): Promise<Access>
  /** Returns whether an identity, or this client, has a grant such as `write:/billing`. */
  testAccess(grant: string, options?: AdminOptions & { identity?: string }): Promise<AccessTest>
  /** Sets whether reading, writing and calling need a grant. */
  requireGrants(required: boolean, options?: AdminOptions): Promise<bigint>
  /** Gives grants such as `read:/config` or `members` to an identity or a role. */
  grant(identity: string, grants: string[], options?: AdminOptions): Promise<bigint>
  revoke(identity: string, grants: string[], options?: AdminOptions): Promise<bigint>
  /** Makes a role: a named set of grants. */
  createRole(role: string, grants: string[], options?: AdminOptions): Promise<bigint>
  removeRole(role: string, options?: AdminOptions): Promise<bigint>
  giveRole(role: string, identity: string, options?: AdminOptions): Promise<bigint>
  takeRole(role: string, identity: string, options?: AdminOptions): Promise<bigint>
  /** Makes a token. Only this result has its secret; `validMs`: how long it is valid. */
  createToken(
    name: string,
    grants: string[],
    options?: AdminOptions & { validMs?: number; note?: string },
  ): Promise<{ secret: string; expiresMs: number | null }>
  /** Revokes a token: it stops working at once, on open connections too. */
  revokeToken(name: string, options?: AdminOptions): Promise<bigint>
  /** Returns the last entries of the audit log of the node that answers. */
  audit(options?: AdminOptions & { last?: number }): Promise<Json[]>
  /** Waits until the standard recipes are active. */
  standardRecipes(options?: AdminOptions): Promise<Json>
  recipes(
    options?: AdminOptions & { instance?: string },
  ): Promise<{ instances: RecipeInstance[]; components: RecipeComponent[] }>
  /** Installs the component in this file. */
  install(file: string, options?: AdminOptions): Promise<RecipeComponent>
  uninstall(component: string, options?: AdminOptions): Promise<RecipeComponent>
  /** Runs an instance with this component. */
  activate(instance: string, component: string, options?: AdminOptions & { config?: Json }): Promise<RecipeInstance>
  /** Creates an instance with the component of another. */
  createInstance(instance: string, like: string, options?: AdminOptions & { config?: Json }): Promise<RecipeInstance>
  waitForMigration(instance: string, options?: AdminOptions): Promise<RecipeInstance>
  rollback(instance: string, options?: AdminOptions): Promise<RecipeInstance>
  suspend(instance: string, options?: AdminOptions): Promise<RecipeInstance>
  resume(instance: string, options?: AdminOptions): Promise<RecipeInstance>
  deactivate(instance: string, options?: AdminOptions): Promise<RecipeInstance>
  removeInstance(instance: string, options?: AdminOptions): Promise<RecipeInstance>
  /** Lists the names of the isolated namespaces. */
  namespaces(options?: AdminOptions): Promise<string[]>
  /** Creates a namespace with its own znodes, locks and queues. Clients use it with `?namespace=NAME`. */
  createNamespace(name: string, options?: AdminOptions): Promise<void>
  /** Removes an isolated namespace with everything in it. */
  removeNamespace(name: string, options?: AdminOptions): Promise<void>
}
