// A recipe that uses the whole contract, and makes the mistakes that authors make. `probe.py` does
// the same. The tests find the lines of mistakes by their comments.
import {
  call,
  calls,
  context,
  decode,
  encode,
  events,
  Failure,
  flag,
  int,
  json,
  key,
  list,
  number,
  oneOf,
  optional,
  proposals,
  query,
  raw,
  recipe,
  TreeError,
  text,
  timers,
  tree,
  wait,
  waitMs,
  waits,
} from 'quorate/recipe'

const path = text(200)
const small = int(0, 1_000_000)
let counted = 0

function recurse(depth: number): number {
  return depth === 0 ? 0 : 1 + recurse(depth - 1) // line: recursion
}

function fail(): never {
  throw new RangeError('on purpose') // line: thrown
}

/** Records that a hook has run. */
function note(entry: unknown) {
  tree.createSequential('hooks/', entry)
}

const mistakes: Record<string, () => unknown> = {
  exception: () => fail(), // line: caller
  tree: () => tree.create('no/parent'), // line: tree
  loop: () => {
    for (;;) counted++
  },
  memory: () => new Uint8Array(64 << 20).length,
  nan: () => Number.NaN,
  set: () => new Set(),
  cycle: () => {
    const own: unknown[] = []
    own.push(own)
    return own
  },
  path: () => tree.get(5 as never), // line: path
  wait: () => wait('line'),
  large: () => tree.put('large', 2 ** 53), // line: large
  promise: () => Promise.resolve(1),
  unawaited: () => {
    tree.put('before', 1)
    void Promise.resolve().then(() => tree.put('after', 1))
  },
}

export default recipe({
  name: 'probe',
  version: '1.0.0',
  methods: {
    arguments: query(
      {
        key,
        count: int(1, 10, 3),
        ratio: number(0, 1, 0.5),
        'short-text': optional(text(3)),
        size: optional(oneOf('small', 'large')),
        ids: optional(list(small, 2)),
        forced: flag,
      },
      (args) => [
        args.key,
        args.count,
        args.ratio,
        args['short-text'],
        args.size,
        args.ids,
        args.forced,
      ],
      'its arguments',
    ),
    echo: call({ value: json() }, (args) => ({ value: decode(encode(args.value)) })),
    count: call({}, () => ({ counted: ++counted })),
    random: call({}, () => [Math.random(), Math.random()]),
    context: call({}, () => {
      console.log('a line for', context.instance())
      return {
        now: context.now(),
        zxid: context.zxid(),
        session: context.session(),
        cxid: context.caller()?.cxid,
        alive: [context.isAlive(context.session()), context.isAlive(0)],
        instance: context.instance(),
        config: context.config().value,
        writes: context.budget().writes,
      }
    }),

    create: call({ path, value: json(), ephemeral: flag, 'ttl-ms': optional(small) }, (args) => {
      const ttlMs = args['ttl-ms']
      const life = args.ephemeral ? { session: context.session() } : ttlMs ? { ttlMs } : undefined
      tree.create(args.path, args.value, life)
    }),
    set: call({ path, value: json(), version: small }, (args) => {
      try {
        tree.set(args.path, args.value, { version: args.version })
        return { error: null }
      } catch (error) {
        if (error instanceof TreeError) return { error: error.code }
        throw error
      }
    }),
    delete: call({ path, all: flag }, (args) => [
      args.all ? tree.deleteTree(args.path) : tree.delete(args.path),
    ]),
    stat: query({ path }, (args) => {
      const stat = tree.stat(args.path)
      return [
        tree.exists(args.path),
        stat && [stat.version, stat.children, stat.length, stat.session],
      ]
    }),
    list: query({ path, after: optional(path), limit: small }, ({ path, after, limit }) => ({
      names: tree.children(path, { after, limit }),
      values: tree.scan(path, { after, limit }).map((znode) => znode.value),
    })),
    'write-in-query': query({}, () => tree.put('written', 1)),
    refuse: call({}, () => {
      tree.put('undone', 1)
      events.emit('undone', 1)
      throw new Failure('conflict', 'refused on purpose')
    }),

    'put-bytes': call(raw, (data) => {
      tree.put('bytes', data)
      return data.slice().reverse()
    }),
    'get-bytes': query(raw, () => tree.node('bytes')?.bytes),

    wait: waits({ tag: key, 'wait-ms': waitMs }, (args) =>
      wait(args.tag, { ms: args['wait-ms'], note: [args.tag] }),
    ),
    wake: call({ tag: key, fail: flag }, (args) =>
      calls
        .waiting(args.tag)
        .map(({ id, note }) =>
          args.fail
            ? calls.fail(id, new Failure('not-found', 'gone'))
            : calls.complete(id, { note: note.value }),
        ),
    ),
    'set-timer': call({ name: key, ms: small }, (args) =>
      timers.set(args.name, context.now() + args.ms, [args.ms]),
    ),
    'cancel-timer': call({ name: key }, (args) => [timers.cancel(args.name)]),
    emit: call({ value: json() }, (args) => {
      events.emit('topic', args.value)
      events.notify(context.session(), args.value)
    }),

    plan: query({ group: key }, (args) =>
      proposals([1, 2].map((part) => ({ group: args.group, part }))),
    ),
    propose: call({ group: key, part: small }, (args) => {
      tree.delete(`planning/${args.group}`)
      note(['proposed', args.group, args.part])
    }),

    mistake: call({ kind: key }, (args) => mistakes[args.kind]()),
    recurse: query({ depth: small }, (args) => [recurse(args.depth)]),
  },

  init() {
    tree.create('hooks')
  },
  onSessionClosed({ session, reason, removed, lost }) {
    const znodes = removed.map((znode) => [znode.name, znode.value])
    note(['closed', session, reason, znodes, lost.map((one) => [one.tag, one.reason])])
  },
  onCallLost(lost) {
    note(['lost', lost.session, lost.reason, lost.note.value])
  },
  onTimer(name, payload) {
    if (name === 'broken') fail()
    note(['timer', name, payload.value, context.now()])
  },
})
