// `client.recipe()` with real recipes. `typed.mts` checks its types, and plugins/script/tests has recipes in TypeScript.
const assert = require('node:assert/strict')
const fs = require('node:fs')
const path = require('node:path')
const test = require('node:test')
const { useServer } = require('./helper')

const open = useServer()

test('calls and queries are methods, and calls keep their order', async (t) => {
  const counter = await (await open(t)).recipe('counter')
  const key = 'typed-order'

  const added = await Promise.all([1, 2, 3].map(() => counter.add({ key })))
  assert.deepEqual(
    added.map(({ value }) => value),
    [1, 2, 3],
  )
  assert.deepEqual(await counter.get({ key }), { value: 3 })
  assert.deepEqual(await counter.get({ key }, { local: true }), { value: 3 })
  assert.deepEqual(await counter.get(Buffer.from(JSON.stringify({ key }))), Buffer.from('{"value":3}'))
})

test('a method that is known as a query is no longer sent as a call', async (t) => {
  const client = await open(t)
  const args = { key: 'typed-query' }
  await client.recipe('counter').add(args)
  await client.recipe('counter').get(args)

  const call = t.mock.method(client, 'call')
  assert.deepEqual(await client.recipe('counter').get(args), { value: 1 })
  assert.equal(call.mock.callCount(), 0)
})

test('a client without a session can query, but not call', async (t) => {
  const args = { key: 'typed-sessionless' }
  await (await open(t)).recipe('counter').add(args)

  const counter = (await open(t, { sessionless: true })).recipe('counter')
  assert.deepEqual(await counter.get(args), { value: 1 })
  await assert.rejects(counter.add(args), { code: 'BadArguments', message: /session/ })
})

test('errors are those of the recipe', async (t) => {
  const client = await open(t)
  const counter = client.recipe('counter')

  await assert.rejects(counter.nothing(), { code: 'UnknownMethod' })
  await assert.rejects(counter.add({ key: 'a', more: 1 }), { code: 'BadArguments', message: /`more`/ })
  await assert.rejects(counter.delete({ key: 'typed-missing' }), { code: 'NotFound' })
  await assert.rejects(counter.add({ key: 'a' }, { timeout: 1 }), /timeout is not an option/)
  await assert.rejects(client.recipe('typed-nothing').add(), { code: 'UnknownInstance' })
  assert.throws(() => client.recipe(), /instance must be a string/)
})

test('a recipe can be imported in Node, and its library has the names of its types', async () => {
  const library = await import('quorate/recipe')
  const types = fs.readFileSync(path.join(__dirname, '../types/authoring.d.ts'), 'utf8')
  const declared = [...types.matchAll(/^export (?:class|const|function) (\w+)/gm)].map(([, name]) => name)
  const hidden = ['default', 'internals', 'module.exports']
  assert.deepEqual(
    Object.keys(library).filter((name) => !hidden.includes(name)),
    [...new Set(declared)].sort(),
  )

  const { call, key, recipe, tree } = library
  const hit = call({ key }, (args) => tree.get(args.key))
  assert.equal(recipe({ name: 'a', version: '1', methods: { hit } }).name, 'a')
  assert.throws(() => tree.get('a'), /only inside a component/)
})
