// The types of `quorate/recipe/testing`: a recipe's real component in a test.

/** A call, a hook or the build has failed. */
export class RecipeError extends Error {
  /**
   * A code of the recipe, such as `conflict`; `internal` for an exception; `out-of-fuel`,
   * `deadline-passed` or another code of the cluster; `hook-failed`; `bench` for an error of the
   * build or the test.
   */
  readonly code: string
  /** The message. That of an exception has its files and lines. */
  readonly detail: string
}

/** What one run of a method or hook has used. */
export interface Cost {
  /** Such as `call hit` or `on-timer`. */
  run: string
  /** A run may use 2,000,000. */
  fuel: number
  hostCalls: number
}

/**
 * One instance of a recipe in the real state machine. Hooks and timers run as soon as they are due,
 * and if one fails, so does the operation that has caused it.
 *
 * Arguments are JSON values or bytes. A reply is a JSON value, or bytes if the arguments were bytes
 * or it isn't JSON.
 */
export class Bench {
  private constructor()
  /** Creates an instance of the recipe in a folder, by default the current one, or of a `.wasm`. */
  static start(recipe?: string | URL, options?: { config?: unknown }): Promise<Bench>

  /** Opens a session. It never expires by itself. */
  session(): Promise<number>
  /** Makes a call that is answered at once, and returns its reply. */
  call<Reply = any>(session: number, method: string, args?: unknown): Promise<Reply>
  /** Makes a call that has to wait, and returns its id. */
  wait(session: number, method: string, args?: unknown): Promise<number>
  /** Returns the reply of a call from `wait`, or `undefined` while it waits. Throws its error. */
  answer<Reply = any>(call: number): Promise<Reply | undefined>
  query<Reply = any>(method: string, args?: unknown): Promise<Reply>
  /** Cancels a call, unless it has its answer. */
  cancel(call: number): Promise<void>
  /** Ends a session as its client does. */
  close(session: number): Promise<void>
  /** Ends a session as its timeout does. */
  expire(session: number): Promise<void>
  /** Lets time pass. Timers fire, deadlines pass, and znodes expire. */
  advance(ms: number): Promise<void>
  /** Switches the instance to the recipe in another folder or `.wasm`, and runs its migration. */
  upgrade(recipe: string | URL): Promise<void>

  /** Returns the time that the recipe sees. */
  now(): Promise<number>
  /** Returns the value of a znode, or its bytes with `raw`. */
  get<Value = any>(path: string, options?: { raw?: boolean }): Promise<Value | undefined>
  /** Returns the sorted paths of the recipe's znodes. */
  paths(): Promise<string[]>
  /** Returns the events since this was last called. */
  events(): Promise<{ topic: string; payload: any }[]>
  /** Returns the notices since this was last called. */
  notices(): Promise<{ session: number; payload: any }[]>
  /** Returns the most expensive run of the last operation in which the recipe has run. */
  cost(): Promise<Cost>
}
