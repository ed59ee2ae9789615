// The types of `quorate/recipe`: the library with which a recipe is written.
//
// Values are stored and sent as JSON, and a `Uint8Array` as it is. Times are in ms. Sessions, zxids
// and the ids of calls are numbers here.

// ---- errors

export type FailureCode =
  | 'unknown-method'
  | 'bad-arguments'
  | 'not-found'
  | 'not-owner'
  | 'stale-fence'
  | 'conflict'
  | 'would-block'
  | 'limit'
  | 'unsupported'
  | 'internal'

/** Throwing it undoes the run, and gives the caller an error with this code. */
export class Failure {
  constructor(code: FailureCode, detail: string)
  readonly code: FailureCode
  readonly detail: string
}

/** An operation on a znode was refused. */
export class TreeError extends Error {
  private constructor()
  readonly code:
    | 'no-node'
    | 'node-exists'
    | 'bad-version'
    | 'not-empty'
    | 'no-children-for-ephemerals'
    | 'no-session'
    | 'bad-path'
    | 'out-of-scope'
    | 'read-only'
    | 'too-large'
    | 'quota'
}

// ---- data

/** Bytes from the host. They are converted each time that they are used. */
export interface Data<Value = unknown> {
  /** The bytes as JSON; `undefined` if there are none. */
  readonly value: Value
  readonly bytes: Uint8Array
}

export interface Stat {
  /** The zxid that created the znode: its fencing token. */
  czxid: number
  mzxid: number
  pzxid: number
  version: number
  cversion: number
  /** The number of its children. */
  children: number
  /** The size of its data, in bytes. */
  length: number
  /** The session with which it ends. */
  session: number | undefined
}

export interface Znode<Value = unknown> extends Data<Value> {
  /** Its name in a scan, and its path otherwise. */
  readonly name: string
  readonly stat: Stat
}

/** A znode ends with a session, or some time after its last write. */
export type Lifetime = { session: number; ttlMs?: never } | { ttlMs: number; session?: never }

export interface Page<Position> {
  /** Only what comes after this. */
  after?: Position
  /** At most, and by default, 1000. */
  limit?: number
}

/** Returns the JSON that would be stored for a value. */
export function encode(value: unknown): Uint8Array
export function decode<Value = unknown>(json: Uint8Array): Value

// ---- the host

/** The znodes of this instance. Paths are relative to its root: `a/b`. */
export const tree: {
  /** Returns the value of a znode, or `undefined` if the znode doesn't exist. */
  get<Value = unknown>(path: string): Value | undefined
  node<Value = unknown>(path: string): Znode<Value> | undefined
  stat(path: string): Stat | undefined
  exists(path: string): boolean
  /** Creates a znode, whose parent must exist. */
  create(path: string, value?: unknown, life?: Lifetime): void
  /** Appends the parent's counter to the path, and returns the new name. */
  createSequential(prefix: string, value?: unknown, life?: Lifetime): string
  set(path: string, value: unknown, options?: { version?: number }): void
  /** Sets a znode, or creates a persistent one. */
  put(path: string, value?: unknown): void
  /** Deletes a znode without children. Returns whether it existed. */
  delete(path: string, options?: { version?: number }): boolean
  /** Deletes a znode and all below it, and returns their number. */
  deleteTree(path: string): number
  /** Returns sorted names. A znode that doesn't exist has no children. */
  children(path: string, page?: Page<string>): string[]
  /** As `children`, with their data. */
  scan<Value = unknown>(path: string, page?: Page<string>): Znode<Value>[]
}

/** What the log entry says about this run. It is the same on every node. */
export const context: {
  /** Returns the replicated time, which never goes back and isn't the time of day. */
  now(): number
  /** Returns the zxid of this entry: the fencing token of everything that it grants. */
  zxid(): number
  /** Returns the caller's session. Hooks have none. */
  session(): number
  caller(): { session: number; principal: string | undefined; cxid: number } | undefined
  instance(): string
  config<Value = unknown>(): Data<Value>
  isAlive(session: number): boolean
  /** Returns what this run may still do. */
  budget(): { fuel: number; writes: number; events: number; completions: number }
}

/** A call that has returned `wait()`. */
export interface WaitingCall<Note = unknown> {
  id: number
  session: number
  tag: string
  note: Data<Note>
  deadlineMs: number | undefined
}

/** The calls that wait for their answers. */
export const calls: {
  /** Returns those with this tag, or all, the oldest first. */
  waiting<Note = unknown>(tag?: string, page?: Page<number>): WaitingCall<Note>[]
  /** Answers a call. Returns false if it no longer waits. */
  complete(id: number, reply?: unknown): boolean
  fail(id: number, failure: Failure): boolean
}

/** One timer for each name. `onTimer` gets those that fire. */
export const timers: {
  set(name: string, atMs: number, payload?: unknown): void
  /** Returns whether it was set. */
  cancel(name: string): boolean
}

/** Messages that are sent after the commit. */
export const events: {
  /** Sends an event to all clients that follow the topic. */
  emit(topic: string, payload: unknown): void
  notify(session: number, payload: unknown): void
}

/** The result of `wait()`. */
export interface Wait {
  readonly tag: string
  /** Only for the type checker, which could otherwise take a reply with a `tag` for this. */
  readonly __waits: true
}

/**
 * Returned by a method of `waits()` to answer later. `calls.waiting(tag)` finds the call. It waits
 * for `ms`, or until its session ends. With 0 it fails at once, with `would-block`.
 */
export function wait(tag: string, options?: { ms?: number; note?: unknown }): Wait

/** Returns the reply of the query `plan`: each value is the arguments of one `propose`. */
export function proposals(values: unknown[]): Uint8Array

// ---- arguments

/** The type of an argument. Callers pass a `Value`. If they may omit it, it is then `Omitted`. */
export interface Field<Value = unknown, Omitted = never> {
  /** Only for the type checker. */
  readonly __types: { value: Value; omitted: Omitted }
}

/** Text that can be one segment of a path: 1 to 200 bytes without `/`. */
export const key: Field<string>
/** `true` or `false`; false by default. */
export const flag: Field<boolean, boolean>
/** How long the caller is willing to wait, for `wait(tag, { ms })`. */
export const waitMs: Field<number, undefined>
/** In place of all arguments: the method gets the caller's bytes, which need not be JSON. */
export const raw: unique symbol

export function int(min: number, max: number): Field<number>
export function int(min: number, max: number, fallback: number): Field<number, number>
export function number(min: number, max: number): Field<number>
export function number(min: number, max: number, fallback: number): Field<number, number>
export function text(maxLength: number): Field<string>
export function text(maxLength: number, fallback: string): Field<string, string>
export function oneOf<const Choices extends string[]>(...choices: Choices): Field<Choices[number]>
export function list<Item>(item: Field<Item, unknown>, maxLength: number): Field<Item[]>
/** Any JSON. Its type is not checked. */
export function json<Value = unknown>(): Field<Value>
export function optional<Value>(field: Field<Value>): Field<Value, undefined>
export function optional<Value>(field: Field<Value>, fallback: NoInfer<Value>): Field<Value, Value>

export type Fields = Record<string, Field<unknown, unknown>>

type Flat<Parts> = { [Name in keyof Parts]: Parts[Name] } & {}

type OptionalNames<Of extends Fields> = {
  [Name in keyof Of]: [Of[Name]['__types']['omitted']] extends [never] ? never : Name
}[keyof Of]

/** The arguments as the method gets them. */
export type Arguments<Of extends Fields> = {
  [Name in keyof Of]: Of[Name]['__types']['value' | 'omitted']
} & {}

/** The arguments as callers pass them. */
export type Given<Of extends Fields> = Flat<
  { [Name in Exclude<keyof Of, OptionalNames<Of>>]: Of[Name]['__types']['value'] } & {
    [Name in OptionalNames<Of>]?: Of[Name]['__types']['value']
  }
>

// ---- declarations

export type Kind = 'call' | 'waits' | 'query'

/** A declared method. `client.recipe()` takes its types from here. */
export interface Method<Of extends Kind = Kind, Input = unknown, Output = unknown> {
  readonly kind: Of
  /** Only for the type checker. */
  readonly __types: { input: Input; output: Output }
}

/** Refuses a function that returns a promise, or `wait()` where that isn't allowed. */
type Allowed<Result, Of extends Kind> = Result extends PromiseLike<unknown> | (Of extends 'waits' ? never : Wait)
  ? never
  : Result

/** A method without a result answers `{}`. If it only ever waits, its reply is unknown. */
type Reply<Result> = [Result] extends [Wait] ? unknown : Answered<Exclude<Result, Wait>>
type Answered<Result> = undefined extends Result ? (unknown extends Result ? Result : (Result & {}) | Empty) : Result
type Empty = Record<string, never>

/** Declares a method by the types of its arguments, its function, and a line of help. */
export interface Declare<Of extends Kind> {
  <Declared extends Fields, Result>(
    fields: Declared,
    run: (args: Arguments<Declared>) => Result & Allowed<Result, Of>,
    doc?: string,
  ): Method<Of, Given<Declared>, Reply<Result>>
  <Result>(
    fields: typeof raw,
    run: (data: Uint8Array) => Result & Allowed<Result, Of>,
    doc?: string,
  ): Method<Of, Uint8Array, Uint8Array>
}

/** A method that may write. */
export const call: Declare<'call'>
/** A method that may write, and may return `wait()`. */
export const waits: Declare<'waits'>
/** A method that only reads. It runs on one node, outside of the log. */
export const query: Declare<'query'>

/** A call that has ended without an answer. */
export interface LostCall<Note = unknown> {
  id: number
  session: number
  tag: string
  note: Data<Note>
  reason: 'session-closed' | 'deadline' | 'cancelled'
}

/** A session that has ended, with up to 32 of its znodes and calls, which are removed already. */
export interface ClosedSession {
  session: number
  reason: 'expired' | 'closed' | 'moved'
  removed: Znode[]
  lost: LostCall[]
}

export interface Recipe<Methods extends Record<string, Method> = Record<string, Method>> {
  name: string
  version: string
  methods: Methods
  /** The layout of its znodes; 1 by default. */
  stateVersion?: number
  /** The oldest layout that `migrate` accepts; 1 by default. */
  minStateVersion?: number
  /** What it needs outside of its instance. Paths that begin with `@name` lead there. */
  wants?: Record<string, { rights: ('read' | 'create' | 'write' | 'delete')[]; doc: string }>
  /** With `all`, `onSessionClosed` also gets sessions without anything in the instance. */
  sessions?: 'all' | 'touched'

  /** Runs when an instance is created. */
  init?(): void
  onSessionClosed?(closed: ClosedSession): void
  /** Runs when a waiting call has reached its deadline, or was cancelled. */
  onCallLost?(call: LostCall): void
  onTimer?(name: string, payload: Data): void
  /** Gets the old state version and its last cursor. Returns a cursor, or nothing at the end. */
  migrate?(from: number, cursor: Data | undefined): unknown
}

/** Declares the recipe. It is the default export of the main file. */
export function recipe<Methods extends Record<string, Method>>(definition: Recipe<Methods>): Recipe<Methods>
