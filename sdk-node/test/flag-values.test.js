// Contexts, documents and numbers on their way between an app and its flags. No server is needed.
const assert = require('node:assert/strict')
const os = require('node:os')
const path = require('node:path')
const test = require('node:test')
const { runInNewContext } = require('node:vm')
const quorate = require('quorate')
const { QuorateProvider } = require('quorate/openfeature')

const flag = (variants, more) => ({ state: 'ENABLED', variants, defaultVariant: Object.keys(variants)[0], ...more })
const toggle = (rule) => flag({ off: false, on: true }, { targeting: { if: [rule, 'on', 'off'] } })
const equals = (value, name = 'x') => ({ '===': [{ var: name }, value] })

/** Opens flags that have only their defaults. */
function openFlags(t, defaults, context) {
  const nowhere = `unix:${path.join(os.tmpdir(), `quorate-none-${process.pid}`)}`
  const client = quorate.connectLazy(nowhere, { sessionless: true })
  t.after(() => client.close())
  return client.flags('app', { defaults, context })
}

const converted = {
  bigint: [7n, equals(7)],
  'huge bigint': [10n ** 400n, equals(null)],
  date: [new Date(Date.UTC(2026, 5, 1, 12)), equals('2026-06-01T12:00:00.000Z')],
  NaN: [Number.NaN, equals(null)],
  'half an emoji': ['ann\ud83d!', equals('ann\ufffd!')],
  'half an emoji in a name': [{ '\ud83d': 1 }, equals(1, 'x.\ufffd')],
  set: [new Set(['pro', 'beta']), { in: ['pro', { var: 'x' }] }],
  map: [new Map([['plan', 'pro']]), equals('pro', 'x.plan')],
  bytes: [Buffer.from('ann'), equals('ann')],
  'boxed text': [Object('ann'), equals('ann')],
  'object with a function': [{ plan: 'pro', save() {} }, equals('pro', 'x.plan')],
}

for (const [name, [x, rule]] of Object.entries(converted)) {
  test(`rules see this in a context: ${name}`, async (t) => {
    const document = { flags: { f: toggle(rule) } }
    const flags = await openFlags(t, document, { x: 'replaced' })

    assert(flags.bool('f', false, { context: { x } }))
    assert((await openFlags(t, document, { x })).bool('f', false))
    assert((await new QuorateProvider(flags).resolveBooleanEvaluation('f', false, { x })).value)

    flags.setContext({ x })
    assert(flags.bool('f', false))
  })
}

test('an attribute that has no JSON is left out, with one warning', async (t) => {
  const warnings = []
  t.mock.method(process, 'emitWarning', (message) => warnings.push(message))
  const context = {
    plan: 'pro',
    cycle: [],
    get unreadable() {
      throw new Error('no value')
    },
  }
  context.cycle.push(context.cycle, context.cycle)
  const rule = { and: [equals('pro', 'plan'), { missing: ['cycle'] }, { missing: ['unreadable'] }] }
  const flags = await openFlags(t, { flags: { f: toggle(rule) } })

  for (let call = 0; call < 2; call++) assert(flags.bool('f', false, { context }))

  assert.equal(warnings.length, 2)
  assert.match(warnings.join(), /"cycle".*"unreadable"/)
})

test('only what is nested too deep is left out', async (t) => {
  t.mock.method(process, 'emitWarning', () => {})
  const flags = await openFlags(t, { flags: { f: toggle({ missing: ['x'] }) } })

  for (const depth of [126, 127]) {
    const x = JSON.parse(`${'['.repeat(depth)}1${']'.repeat(depth)}`)
    assert.equal(flags.bool('f', false, { context: { x } }), depth > 126)
  }
})

test('integers in objects keep all their digits', async (t) => {
  const channel = 1234567890123456789n
  const flags = await openFlags(t, { flags: { chat: flag({ a: { channel } }), id: flag({ a: channel }) } })

  assert.deepEqual(flags.json('chat', {}), { channel })
  assert.deepEqual(flags.details('chat', {}).value, { channel })

  // Neither `number` nor OpenFeature's types have bigint.
  assert.equal(flags.number('id', 0), Number(channel))
  assert.equal(flags.details('id', 0).value, Number(channel))
  const { value } = await new QuorateProvider(flags).resolveObjectEvaluation('chat', {}, {})
  assert.deepEqual(value, { channel: Number(channel) })
})

test('objects and bytes may come from another realm, as under jest', async (t) => {
  const text = JSON.stringify({ flags: { size: flag({ a: 3 }) } })
  const documents = [
    runInNewContext('JSON.parse(text)', { text }),
    runInNewContext('new Uint8Array(bytes)', { bytes: Buffer.from(text) }),
    Object.assign(Object.create(null), JSON.parse(text)),
  ]

  for (const defaults of documents) assert.equal((await openFlags(t, defaults)).number('size', 0), 3)
})
