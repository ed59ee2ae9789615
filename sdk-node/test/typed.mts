// The types of a recipe reach its clients. This file is only checked, with `tsc --strict`, and never run.
import { connect } from 'quorate'
import {
  call,
  flag,
  int,
  key,
  list,
  oneOf,
  optional,
  query,
  raw,
  recipe,
  text,
  wait,
  waitMs,
  waits,
} from 'quorate/recipe'
import { Bench } from 'quorate/recipe/testing'

const limiter = recipe({
  name: 'limiter',
  version: '1.0.0',
  methods: {
    hit: call({ key, limit: int(1, 1000, 10), note: optional(text(10)) }, (args) => {
      const limit: number = args.limit
      // @ts-expect-error: callers may omit it, and it has no default
      const note: string = args.note
      return limit > note.length ? { allowed: true, left: limit } : { allowed: false, 'retry-ms': 1 }
    }),
    reset: call({ all: flag }, () => {}),
    sizes: query({ of: list(oneOf('small', 'large'), 3) }, (args) => args.of),
    take: waits({ 'wait-ms': waitMs }, (args) => (args['wait-ms'] ? wait('line') : { tag: 'first' })),
    echo: call(raw, (data) => data),
  },
})

// @ts-expect-error: a method can't be async
call({}, async () => 1)
// @ts-expect-error: only `waits` can wait
call({}, () => wait('line'))
// @ts-expect-error: the default is not one of the choices
optional(oneOf('a', 'b'), 'c')

const client = await connect()
const typed = client.recipe<typeof limiter>('limiter')

const { allowed, left } = await typed.hit({ key: 'ann' }, { timeoutMs: 1000 })
const sizes = await typed.sizes({ of: ['small'] }, { local: true })
const { tag } = await typed.take()
const echoed = await typed.echo(new Uint8Array(1))
await typed.reset({ all: true })
export const results: [boolean, number | undefined, ('small' | 'large')[], string, Uint8Array] = [
  allowed,
  left,
  sizes,
  tag,
  echoed,
]

// @ts-expect-error: there is no such method
await typed.miss({ key: 'ann' })
// @ts-expect-error: `key` is missing
await typed.hit({ limit: 1 })
// @ts-expect-error: the arguments are missing
await typed.hit()
// @ts-expect-error: `limit` is a number
await typed.hit({ key: 'ann', limit: '1' })
// @ts-expect-error: there is no such argument
await typed.hit({ key: 'ann', limits: 1 })
// @ts-expect-error: it is not one of the choices
await typed.sizes({ of: ['medium'] })
// @ts-expect-error: only a query can be local
await typed.hit({ key: 'ann' }, { local: true })
// @ts-expect-error: the reply has no such field
;(await typed.hit({ key: 'ann' })).denied

await client.recipe('counter').add({ key: 'visits' }, { timeoutMs: 1000 })
await client.recipe('counter').get({ key: 'visits' }, { local: true })

const bench = await Bench.start(new URL('..', import.meta.url))
export const reply: { allowed: boolean } = await bench.call(await bench.session(), 'hit', { key: 'ann' })
