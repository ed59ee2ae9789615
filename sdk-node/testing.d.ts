/** A real cluster for tests, on free ports, and simulations of planners. */
import type { Planner } from './types/assignment'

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

/** The effect of one event of a scenario. */
export interface SimulatedEvent {
  /** `start`, or a description of the event. */
  event: string
  members: number
  /** Partitions without a running member right after the event. */
  unavailable: number
  /** Replicas that got another member. */
  moves: number
  /** Leaders that changed without a move. */
  leaderMoves: number
  plans: number
  /** Replicas without a member in the end. */
  unassigned: number
  /** The load of the most loaded member, in percent of its fair share. */
  imbalance: number
  leaderImbalance: number
  /** Rules that can't be kept. */
  problems: string[]
  /** Changes of the planner that would have broken a rule, by rule. */
  refused: Record<string, number> | null
}

/**
 * Runs `quorate part simulate` with a function for `planWith`, which is called in this process. It rejects with what
 * the planner throws, and if the scenario or a plan is invalid.
 */
export function simulate(scenarioFile: string | URL, planner: Planner): Promise<SimulatedEvent[]>

/** Finds the server's program: in QUORATE_BIN, in PATH, or in the target folder of a checkout. */
export function findServer(): string
