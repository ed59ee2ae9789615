// my-recipe: allows at most `limit` hits of a key in any window of `window-ms`.
//
// State: one znode for each key, with the times of its newest hits.
import { call, context, Failure, int, key, query, recipe, tree } from 'quorate/recipe'

const limit = int(1, 1000, 10)

function timesOf(key: string) {
  if (key === 'status' || key === 'events') {
    throw new Failure('bad-arguments', `the znode ${key} belongs to the server; use another key`)
  }
  return tree.get<number[]>(key) ?? []
}

export default recipe({
  name: 'my-recipe',
  version: '0.1.0',
  methods: {
    hit: call(
      { key, limit, 'window-ms': int(1, 86_400_000, 1000) },
      (args) => {
        const now = context.now()
        const window = args['window-ms']
        const hits = timesOf(args.key).filter((hit) => hit + window > now)
        if (hits.length >= args.limit) {
          return { allowed: false, 'retry-ms': hits[hits.length - args.limit] + window - now }
        }

        // After the window, the znode has no meaning any more, so it expires by itself.
        hits.push(now)
        tree.delete(args.key)
        tree.create(args.key, hits, { ttlMs: window })
        return { allowed: true, left: args.limit - hits.length }
      },
      'allowed, and left or retry-ms',
    ),

    hits: query(
      { key },
      (args) => ({ hits: timesOf(args.key) }),
      'hits: their times, oldest first',
    ),

    invariant: query(
      { limit },
      (args) => {
        // The znode `status` belongs to the server.
        for (const znode of tree.scan('').filter(({ name }) => name !== 'status')) {
          const count = (znode.value as number[]).length
          if (count > args.limit) throw new Failure('internal', `${znode.name} has ${count} hits`)
        }
      },
      'fails if a key has too many hits; `quorate recipe sim` checks it after every log entry',
    ),
  },
})
