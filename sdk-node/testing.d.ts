/** A real cluster for tests, on free ports. */

export interface TestNamespace extends AsyncDisposable {
  /** The connection string. */
  readonly target: string
  /** Removes it with everything in it. */
  remove(): Promise<void>
}

export interface Server extends AsyncDisposable {
  /** The connection string. */
  readonly target: string
  /** The addresses of the nodes. */
  readonly endpoints: string[]
  /** Creates an empty namespace, with its own znodes, locks and queues, for one test. */
  namespace(): Promise<TestNamespace>
  /** Kills a node. The nodes are numbered from 1. */
  kill(node: number): void
  /** Starts a killed node again, with its data. */
  restart(node: number): void
  /** Stops a node's process, as if its machine hung. */
  pause(node: number): void
  /** Lets a paused node continue. */
  resume(node: number): void
  /** Stops all nodes, and deletes their data. */
  stop(): Promise<void>
}

/** Starts a cluster, and waits until it serves. It ends with this process at the latest. */
export function startServer(options?: { nodes?: number; timeoutMs?: number }): Promise<Server>

/** Finds the server's program: in QUORATE_BIN, in PATH, or in the target folder of a checkout. */
export function findServer(): string
