// `quorate/web` as a package, its store and its limits. Absent: the conformance scenarios, which it runs too, and what
// needs a browser (`server/console-tests`).
const assert = require('node:assert/strict')
const { execFileSync } = require('node:child_process')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const { test } = require('node:test')
const { gzipSync } = require('node:zlib')
const { useServer } = require('./helper')

const open = useServer()

const web = path.join(__dirname, '..', 'web')

function files(folder) {
  const names = fs.readdirSync(folder).sort()
  return names.map((name) => [name, fs.readFileSync(path.join(folder, name), 'utf8')])
}

test('web/lib is what `tsc -p web` makes of web/src', (t) => {
  const fresh = fs.mkdtempSync(path.join(os.tmpdir(), 'quorate-web-'))
  t.after(() => fs.rmSync(fresh, { recursive: true }))
  execFileSync(path.join(web, '../node_modules/.bin/tsc'), ['-p', web, '--outDir', fresh])
  assert.deepEqual(files(path.join(web, 'lib')), files(fresh))
})

test('it has at most 15 KB compressed, and imports only itself', async () => {
  const modules = files(path.join(web, 'lib')).filter(([name]) => name.endsWith('.mjs'))
  const code = modules.map(([, text]) => text).join('')
  assert(gzipSync(code).length <= 15_000)
  assert.doesNotMatch(code, /from '[^.]|require\(/)
  assert.equal(typeof (await import('quorate/web')).connect, 'function')
})

/** Returns a client whose store is this map, as that of a React Native app. */
async function device(t, texts = new Map(), options = {}) {
  const { connect, storageStore } = await import('quorate/web')
  const store = storageStore({ getItem: async (key) => texts.get(key) ?? null, setItem: texts.set.bind(texts) })
  const client = connect(open.server().target.replace('quorate:', 'http:'), { store, ...options })
  t.after(() => client.close())
  return client
}

test('a copied store repeats nothing, and a damaged one is set aside', async (t) => {
  const texts = new Map()
  const client = await device(t, texts)
  client.pause()
  const settings = await client.settings('web-stores')
  await settings.increment('starts')
  const copied = new Map(texts)
  await settings.increment('starts', 10)
  client.resume()
  await settings.flush()

  const copy = await (await device(t, copied)).settings('web-stores')
  assert.equal((await copy.problems.next()).value.code, 'Conflict')
  await copy.increment('starts', 100)
  await copy.flush()
  await settings.flush()
  assert.deepEqual([settings.get('starts'), copy.get('starts')], [111, 111])

  const name = 'quorate:settings:web-stores:default'
  for (const damaged of ['{"half', 'null', JSON.stringify({ ...JSON.parse(texts.get(name)), outbox: 7 })]) {
    const texts = new Map([[name, damaged]])
    const reopened = await (await device(t, texts)).settings('web-stores')
    assert.equal((await reopened.problems.next()).value.code, 'DataInconsistency')
    await reopened.flush()
    assert.deepEqual([reopened.get('starts'), texts.get('quorate:damaged:web-stores:default')], [111, damaged])
  }
})

test('the device and the cluster agree on the limits', async (t) => {
  const settings = await (await device(t)).settings('web-limits')
  const nested = (depth) => (depth === 0 ? 1 : [nested(depth - 1)])
  const keys = (from, count) => Array.from({ length: count }, (_, at) => ({ op: 'set', key: `${from + at}`, value: 1 }))

  await settings.set('ä'.repeat(64), 'ä'.repeat(4095))
  await settings.set('deep', nested(32))
  assert.throws(() => settings.set(`${'ä'.repeat(64)}a`, 1), { code: 'BadArguments' })
  assert.throws(() => settings.set('long', `${'ä'.repeat(4095)}a`), { code: 'TooLarge' })
  assert.throws(() => settings.set('deep', nested(33)), { code: 'TooLarge' })
  assert.throws(() => settings.set('ratio', [Number.NaN]), { code: 'BadArguments' })
  assert.throws(() => settings.update(keys(0, 65)), { code: 'TooLarge' })

  for (let from = 2; from < 512; from += 64) await settings.update(keys(from, Math.min(64, 512 - from)))
  assert.throws(() => settings.set('one more', 1), { code: 'LimitExceeded' })
  await settings.flush()
  assert.equal(Object.keys(settings.values).length, 512)
})

test('a refused token is asked for again, and the edits stay', async (t) => {
  let calls = 0
  const token = () => `qt_unknown${++calls}`
  const settings = await (await device(t, new Map(), { token })).settings('web-tokens')
  await settings.set('theme', 'dark')
  await assert.rejects(settings.flush(), { code: 'AuthFailed' })
  assert(calls > 1)
  assert.deepEqual([settings.get('theme'), settings.status.pending], ['dark', 1])
})
