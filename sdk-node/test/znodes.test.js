// The operations on znodes, transactions, watches and administration.
const assert = require('node:assert/strict')
const test = require('node:test')
const { compare, connect, connectLazy, step, ...quorate } = require('quorate')
const { until, useServer } = require('./helper')

const open = useServer()

test('a znode is created, read, changed and deleted', async (t) => {
  const client = await open(t)
  const { path, stat } = await client.create('/a', 'one')
  assert.equal(path, '/a')
  assert.equal((await client.get('/a')).data.toString(), 'one')
  assert.equal((await client.set('/a', Buffer.from('two'), { version: stat.version })).version, 1)
  await assert.rejects(client.set('/a', 'three', { version: 0 }), quorate.BadVersionError)
  assert.equal((await client.get('/a', { local: true })).data.toString(), 'two')
  assert.equal((await client.exists('/a')).dataLength, 3)
  await client.delete('/a', { version: 1 })
  assert.equal(await client.exists('/a'), null)
})

test('znodes have modes, ACLs and quotas', async (t) => {
  const client = await open(t, { digest: 'ann:secret' })
  await client.ensurePath('/modes/deep')
  assert.match((await client.create('/modes/s-', '', { sequential: true })).path, /^\/modes\/s-\d{10}$/)
  await client.create('/modes/e', '', { mode: 'ephemeral' })
  await client.create('/modes/t', '', { ttlMs: 60_000 })
  assert.equal((await client.exists('/modes/e')).ephemeralOwner, client.session)
  assert.deepEqual(await client.ephemerals('/modes'), ['/modes/e'])
  assert.equal(await client.count('/modes'), 4)

  const [identity] = (await client.identities()).filter((identity) => identity.startsWith('digest:ann:'))
  await client.setAcl('/modes/t', [`${identity}:cdrwa`, 'world:anyone:r'], { version: 0 })
  assert.deepEqual((await client.getAcl('/modes/t')).acl, [`${identity}:cdrwa`, 'world:anyone:r'])
  await client.set('/modes/t', 'mine')
  const stranger = await open(t)
  await assert.rejects(stranger.set('/modes/t', 'x'), { name: 'NoAuthError', code: 'NoAuth', path: '/modes/t' })

  await client.setQuota('/modes', { countHard: 5 })
  assert.equal((await client.quota('/modes')).limits.countHard, 5)
  await assert.rejects(client.create('/modes/more'), quorate.QuotaExceededError)
  assert.equal(await client.deleteTree('/modes'), 5)
})

test('children are listed page by page, with data and stat', async (t) => {
  const client = await open(t)
  await client.create('/many')
  await Promise.all(Array.from({ length: 50 }, (_, i) => client.create(`/many/n${String(i).padStart(2, '0')}`, `${i}`)))
  const names = await client.children('/many', { pageSize: 7 })
  assert.deepEqual([names.length, names[0], names[49]], [50, 'n00', 'n49'])
  assert.deepEqual(await client.children('/many', { prefix: 'n4', after: 'n47' }), ['n48', 'n49'])
  const children = []
  for await (const child of client.childNodes('/many', { withData: true, withStat: true, pageSize: 20 })) {
    children.push(child)
    if (children.length === 25) break
  }
  assert.equal(children[24].data.toString(), '24')
  assert.equal(children[24].stat.dataLength, 2)
  await assert.rejects(client.children('/none'), quorate.NoNodeError)
})

test('a transaction is applied as a whole, or its alternative is', async (t) => {
  const client = await open(t)
  await client.create('/txn', '1')
  const done = await client.txn({
    when: [compare.version('/txn', 0), compare.absent('/txn/a')],
    steps: [step.create('/txn/a', 'a', { sequential: true }), step.set('/txn', '2')],
  })
  assert.equal(done.succeeded, true)
  assert.match(done.steps[0].path, /^\/txn\/a\d{10}$/)
  assert.equal(done.steps[1].stat.version, 1)
  const { mzxid, czxid } = done.steps[1].stat
  const when = [compare.data('/txn', '2'), compare.mzxid('/txn', mzxid), compare.czxid('/txn', czxid)]
  assert((await client.txn({ when: [...when, compare.numChildren('/txn', 1), compare.exists('/txn')] })).succeeded)
  const other = await client.txn({
    when: [compare.exists('/none')],
    orElse: [step.createIfAbsent('/txn'), step.check('/txn', { version: 1 }), step.checkAbsent('/none')],
  })
  assert.deepEqual([other.succeeded, other.steps.map(({ kind }) => kind)], [false, ['existed', 'checked', 'checked']])
  const failed = client.txn({ steps: [step.set('/txn', '3'), step.delete('/txn/none')] })
  await assert.rejects(failed, (error) => error instanceof quorate.NoNodeError && error.step === 1)
  assert.equal((await client.get('/txn')).data.toString(), '2')
})

test('a watch reports each change once, and resumes after any of them', async (t) => {
  const client = await open(t)
  await client.create('/watched', '0')
  const changes = client.watch('/watched', { recursive: true, withValues: true })
  await Promise.all(Array.from({ length: 1000 }, (_, i) => client.set('/watched', `${i + 1}`)))
  const seen = []
  for await (const change of changes) {
    seen.push(change)
    if (seen.length === 1000) break
  }
  assert(seen.every((change, i) => i === 0 || change.zxid > seen[i - 1].zxid))
  assert.equal(seen[999].data.toString(), '1000')

  const again = client.watch('/watched', { since: seen[497] })
  assert.equal((await again.next()).value.zxid, seen[498].zxid)
  await again.return()
  assert.deepEqual(await again.next(), { done: true, value: undefined })
})

test('a signal ends a watch, and so does return() while a change is awaited', async (t) => {
  const client = await open(t)
  const stop = new AbortController()
  const watch = client.watch('/', { signal: stop.signal })
  const waiting = watch.next()
  await watch.ready()
  stop.abort(new Error('enough'))
  await assert.rejects(waiting, /enough/)

  const other = client.watch('/')
  const next = other.next()
  await other.ready()
  await other.return()
  assert.deepEqual(await next, { done: true, value: undefined })
  await assert.rejects(client.watch('no slash').next(), quorate.BadArgumentsError)
})

test('a client has a namespace, states and a newest zxid', async (t) => {
  const client = await open(t)
  await client.ensurePath('/space')
  const inside = await connect(`${open.server().target}/space`)
  await inside.create('/x', 'inside')
  assert.equal((await client.get('/space/x')).data.toString(), 'inside')
  await inside.withLock('x', {}, async (lease) => {
    assert((await inside.txn({ steps: [step.guard(lease), step.set('/x', 'held')] })).succeeded)
  })
  assert(inside.lastZxid > 0n && inside.session > 0n && inside.sessionTimeoutMs > 0)
  const states = inside.states()
  assert.equal((await states.next()).value, 'Connected')
  await inside.close()
  assert.equal((await states.next()).value, 'Closed')
  assert.equal(inside.state, 'Closed')
  await assert.rejects(inside.get('/x'), quorate.ClientClosedError)
})

test('a traced client shares the session', async (t) => {
  const client = await open(t)
  const traced = client.traced('00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01')
  await traced.create('/traced', 'x')
  assert.equal((await client.get('/traced')).data.toString(), 'x')
  assert.equal(traced.session, client.session)
  assert.throws(() => client.traced('4bf92f'), quorate.BadArgumentsError)
})

test('a client without a session reads and watches', async (t) => {
  const client = await open(t, { sessionless: true })
  assert.equal((await client.get('/')).path, '/')
  await assert.rejects(client.create('/not-allowed'), quorate.QuorateError)
  const lazy = connectLazy(open.server().target)
  assert.equal((await lazy.get('/')).path, '/')
  await lazy.close()
})

test('the administration asks the same cluster', async (t) => {
  const client = await open(t)
  const status = await client.admin.status()
  assert.deepEqual([status.healthy, status.members.length, typeof status.appliedZxid], [true, 1, 'bigint'])
  const { sessions } = await client.admin.sessions()
  assert(sessions.some(({ session }) => session === client.session))
  assert((await client.admin.recipes()).instances.some(({ instance }) => instance === 'lock'))
  await assert.rejects(client.admin.install('/no/such.wasm'), quorate.BadArgumentsError)
})

test('a lost session is reported, and followed by a new one', async (t) => {
  const client = await open(t)
  const admin = await open(t)
  const lost = client.session
  const states = client.states()
  await states.ready()

  await admin.admin.closeSession(lost)
  for await (const state of states) if (state === 'Lost') break

  assert.equal((await client.get('/')).path, '/')
  assert.notEqual(client.session, lost)
})

test('a client that opens no session by itself can be asked to', async (t) => {
  const client = await open(t, { reopen: false })
  const admin = await open(t)
  await admin.admin.closeSession(client.session)
  await until(() => client.state === 'Lost')
  await assert.rejects(client.get('/'), quorate.SessionExpiredError)
  await client.reopen()
  assert.equal((await client.get('/')).path, '/')
})
