// Feature flags: without a network, with changes, and as an OpenFeature provider.
const assert = require('node:assert/strict')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const test = require('node:test')
const { OpenFeature, ProviderEvents } = require('@openfeature/server-sdk')
const quorate = require('quorate')
const { QuorateProvider } = require('quorate/openfeature')
const { startServer } = require('quorate/testing')
const { until, useServer } = require('./helper')

const open = useServer()

function document(on, title = 'hello') {
  const rule = { if: [{ '==': [{ var: 'plan' }, 'pro'] }, 'pro', null] }
  const flag = (variants, defaultVariant, more) => ({ state: 'ENABLED', variants, defaultVariant, ...more })
  const flags = {
    checkout: flag({ on: true, off: false }, on ? 'on' : 'off'),
    size: flag({ all: { width: 3 } }, 'all'),
    title: flag({ all: title, pro: `${title} for pros` }, 'all', { targeting: rule }),
  }
  return JSON.stringify({ flags })
}

/** As on a device: no session, and connecting in the background. */
function device(t, target) {
  const client = quorate.connectLazy(target, { sessionless: true })
  t.after(() => client.close())
  return client
}

function temporaryFolder(t) {
  const folder = fs.mkdtempSync(path.join(os.tmpdir(), 'quorate-flags-'))
  // The flags may still write to their cache.
  t.after(() => fs.rmSync(folder, { recursive: true, maxRetries: 10 }))
  return folder
}

test('values, changes and snapshots', async (t) => {
  const publisher = await open(t)
  await publisher.ensurePath('/flags')
  await publisher.create('/flags/node', document(false))
  const client = device(t, open.server().target)
  const flags = await client.flags('node', { context: { targetingKey: 'ann' } })
  assert(await flags.waitUntilLive())
  assert.equal(flags.bool('checkout', true), false)
  assert.equal(flags.string('title', '', { context: { plan: 'pro' } }), 'hello for pros')
  assert.deepEqual(flags.json('size', {}), { width: 3 })
  assert.deepEqual(flags.names(), ['checkout', 'size', 'title'])

  const { changes, problems } = flags
  const screen = flags.snapshot()
  await publisher.set('/flags/node', document(true))
  assert.deepEqual((await changes.next()).value, ['checkout'])
  assert(flags.bool('checkout', false) && !screen.bool('checkout', true))
  for (let call = 0; call < 3; call++) assert.equal(flags.number('checkout', 5), 5)
  assert.match((await problems.next()).value, /checkout/)
  await publisher.set('/flags/node', '{')
  assert.match((await problems.next()).value, /can't be used/)
  assert(flags.bool('checkout', false), 'the last good document counts')

  flags.setContext({ plan: 'pro' })
  assert.deepEqual((await changes.next()).value, ['title'])
  const found = flags.details('title', '')
  assert.deepEqual([found.value, found.variant, found.reason], ['hello for pros', 'pro', 'TARGETING_MATCH'])
  assert.deepEqual([found.source, found.ageMs, flags.status.source], ['live', 0, 'live'])
  assert.equal(flags.details('missing', 7).errorCode, 'FLAG_NOT_FOUND')

  client.pause()
  await until(() => client.state !== 'Connected')
  await publisher.set('/flags/node', document(false))
  client.resume()
  assert((await changes.next()).value.includes('checkout'))
  await Promise.all([changes.return(), problems.return()])
})

test('an app starts without a server', async (t) => {
  const cache = temporaryFolder(t)
  const server = await startServer()
  const publisher = await quorate.connect(server.target)
  await publisher.ensurePath('/flags')
  await publisher.create('/flags/app', document(true))
  assert(await (await publisher.flags('app', { cache })).waitUntilLive())
  await until(() => fs.readdirSync(cache).length === 1)
  await publisher.close()
  await server.stop()

  const client = device(t, server.target)
  const defaults = { flags: { new: { state: 'ENABLED', variants: { a: 1 }, defaultVariant: 'a' } } }
  const flags = await client.flags('app', { cache, defaults })
  assert(flags.bool('checkout', false) && flags.number('new', 0) === 1)
  assert.equal(flags.status.source, 'cache')
  const [file] = fs.readdirSync(cache).map((name) => path.join(cache, name))
  fs.writeFileSync(file, fs.readFileSync(file).subarray(0, -1))
  const damaged = await client.flags('app', { cache })
  assert.equal(damaged.bool('checkout', false), false)
  const { problems } = damaged
  assert.match((await problems.next()).value, /damaged/)
  await problems.return()
})

test('changes end when the client is closed', async (t) => {
  const client = device(t, open.server().target)
  const { changes } = await client.flags('unpublished')
  await client.close()
  assert.equal((await changes.next()).done, true)
})

test('wrong arguments are refused', async (t) => {
  const client = device(t, open.server().target)
  await assert.rejects(client.flags('../app'), { code: 'BadArguments', message: /no name of a flag set/ })
  await assert.rejects(client.flags('app', { defaults: '{' }), { code: 'BadArguments' })
  await assert.rejects(client.flags('app', { context: 'ann' }), TypeError)
})

test('OpenFeature uses values that arrive late', async (t) => {
  const publisher = await open(t)
  const client = device(t, open.server().target)
  t.after(() => OpenFeature.clearProviders())
  const provider = new QuorateProvider(await client.flags('late'), { timeoutMs: 500 })
  await assert.rejects(OpenFeature.setProviderAndWait(provider), /no flag set/)
  const app = OpenFeature.getClient()
  assert.equal(await app.getStringValue('title', 'Welcome'), 'Welcome')
  const ready = new Promise((resolve) => app.addHandler(ProviderEvents.Ready, resolve))
  await publisher.ensurePath('/flags')
  await publisher.create('/flags/late', document(false))
  await ready
  assert.equal(await app.getStringValue('title', 'Welcome'), 'hello')
})

test('OpenFeature', async (t) => {
  const publisher = await open(t)
  await publisher.ensurePath('/flags')
  await publisher.create('/flags/openfeature', document(false))
  const client = device(t, open.server().target)
  await OpenFeature.setProviderAndWait(new QuorateProvider(await client.flags('openfeature')))
  t.after(() => OpenFeature.clearProviders())
  const app = OpenFeature.getClient()
  const found = await app.getStringDetails('title', '', { targetingKey: 'ann', plan: 'pro' })
  assert.deepEqual([found.value, found.variant, found.reason], ['hello for pros', 'pro', 'TARGETING_MATCH'])
  assert.deepEqual(await app.getObjectValue('size', {}), { width: 3 })
  const wrong = await app.getNumberDetails('checkout', 5)
  assert.deepEqual([wrong.value, wrong.errorCode], [5, 'TYPE_MISMATCH'])
})

test('flags and their provider outlive the session', async (t) => {
  const publisher = await open(t)
  await publisher.ensurePath('/flags')
  await publisher.create('/flags/outage', document(false))
  const client = await open(t)
  await OpenFeature.setProviderAndWait(new QuorateProvider(await client.flags('outage')))
  t.after(() => OpenFeature.clearProviders())
  const app = OpenFeature.getClient()

  client.pause()
  await until(() => app.providerStatus === 'STALE')
  await publisher.admin.closeSession(client.session)
  client.resume()
  await until(() => app.providerStatus === 'READY')

  await publisher.set('/flags/outage', document(true))
  await until(() => app.getBooleanValue('checkout', false))
})

test('OpenFeature gets ready if the late values equal the defaults', async (t) => {
  const client = await open(t)
  t.after(() => OpenFeature.clearProviders())
  const flags = await client.flags('equal', { defaults: document(false) })
  await assert.rejects(OpenFeature.setProviderAndWait(new QuorateProvider(flags, { timeoutMs: 0 })))

  await client.ensurePath('/flags')
  await client.create('/flags/equal', document(false))
  await until(() => OpenFeature.getClient().providerStatus === 'READY')
})

for (const source of ['cache', 'live']) {
  test(`OpenFeature is stale after a start without the cluster, with the source ${source}`, async (t) => {
    const cache = temporaryFolder(t)
    const name = `stale-${source}`
    const publisher = await open(t)
    await publisher.ensurePath('/flags')
    await publisher.create(`/flags/${name}`, document(false))

    const client = device(t, open.server().target)
    let flags = await client.flags(name, { cache })
    await until(() => fs.readdirSync(cache).some((file) => file.endsWith('.flags')))
    client.pause()
    await until(() => flags.status.ageMs > 0)
    if (source === 'cache') flags = await client.flags(name, { cache })
    assert.equal(flags.status.source, source)

    t.after(() => OpenFeature.clearProviders())
    await OpenFeature.setProviderAndWait(new QuorateProvider(flags))
    await until(() => OpenFeature.getClient().providerStatus === 'STALE')
    client.resume()
    await until(() => OpenFeature.getClient().providerStatus === 'READY')
  })
}

test('files may be in the home folder', async (t) => {
  const home = temporaryFolder(t)
  t.mock.method(os, 'homedir', () => home)
  const client = await open(t)
  await client.ensurePath('/flags')
  await client.create('/flags/home', document(false))

  const names = (file) => (error) => error.message.includes(path.join(home, file))
  await assert.rejects(client.admin.install('~/none.wasm'), names('none.wasm'))
  await assert.rejects(quorate.connect(`unix:${home}/none`, { tls: { caFile: '~/ca.crt' } }), names('ca.crt'))

  const flags = await client.flags('home', { cache: '~/app' })
  assert(await flags.waitUntilLive())
  await until(() => fs.readdirSync(home, { recursive: true }).some((file) => /^app.*\.flags$/.test(file)))
})

test('a cache with an owner outlives the token', async (t) => {
  const cache = temporaryFolder(t)
  const server = await startServer()
  t.after(() => server.stop())
  const client = await quorate.connect(server.target)
  t.after(() => client.close())
  await client.ensurePath('/flags')
  await client.create('/flags/app', document(false))
  const first = await client.flags('app', { cache, cacheOwner: 'ann' })
  await until(() => fs.readdirSync(cache).some((file) => file.endsWith('.flags')))
  assert.equal(first.string('title', 'default'), 'hello')

  const updated = quorate.connectLazy(server.target, { sessionless: true, token: 'qt_unknown' })
  t.after(() => updated.close())
  const title = async (cacheOwner) => (await updated.flags('app', { cache, cacheOwner })).string('title', 'default')
  assert.deepEqual([await title('ann'), await title('bob'), await title()], ['hello', 'default', 'default'])
})
