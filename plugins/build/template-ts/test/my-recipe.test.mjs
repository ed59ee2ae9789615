// Tests of the real component. `Bench.start()` builds the recipe in this folder.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Bench } from '../quorate-recipe/bench.cjs'

test('the limit holds in every window', async () => {
  const bench = await Bench.start()
  const session = await bench.session()
  const hit = () => bench.call(session, 'hit', { key: 'ann', limit: 2, 'window-ms': 1000 })

  assert.deepEqual(await hit(), { allowed: true, left: 1 })
  await bench.advance(600)
  assert.deepEqual(await hit(), { allowed: true, left: 0 })
  await bench.advance(399)
  assert.deepEqual(await hit(), { allowed: false, 'retry-ms': 1 })
  await bench.query('invariant', { limit: 2 })

  await bench.advance(1)
  assert.equal((await hit()).allowed, true)
  assert.ok((await bench.cost()).fuel < 500_000, 'a call needs a small part of its 2,000,000 fuel')
})

test('nothing is kept of a quiet key', async () => {
  const bench = await Bench.start()
  await bench.call(await bench.session(), 'hit', { key: 'ann' })
  assert.deepEqual(await bench.paths(), ['ann'])

  await bench.advance(2000)
  assert.deepEqual(await bench.paths(), [])
})

test('wrong arguments are refused', async () => {
  const bench = await Bench.start()
  const session = await bench.session()
  for (const args of [{ key: 'ann', limit: 0 }, { key: 'status' }]) {
    await assert.rejects(bench.call(session, 'hit', args), { code: 'bad-arguments' })
  }
})
