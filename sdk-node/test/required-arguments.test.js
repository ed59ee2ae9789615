// Calls every public method with only its required arguments, against a real server. What the
// methods do is checked by the other tests. The server is this file's own, because it requires
// grants at the end.
const assert = require('node:assert/strict')
const { once } = require('node:events')
const net = require('node:net')
const path = require('node:path')
const test = require('node:test')
const { compare, step } = require('quorate')
const { until, useServer } = require('./helper')

const open = useServer({ own: true })
const component = path.join(__dirname, '../../examples/rate-limiter/rate-limiter.wasm')
const modules = 'admin assignment client consumer flags lease leases recipes settings stream values'.split(' ')

/** Returns the names of all public methods, each with a mock that counts its calls. */
function countCalls(t) {
  const classes = Object.assign({}, ...modules.map((name) => require(`../lib/${name}`)))
  const mocks = new Map()
  for (const [owner, { prototype }] of Object.entries(classes)) {
    for (const [name, { value }] of Object.entries(Object.getOwnPropertyDescriptors(prototype ?? {}))) {
      if (value && name !== 'constructor') mocks.set(`${owner}.${name}`, t.mock.method(prototype, name).mock)
    }
  }
  return mocks
}

/** Reads one item of a stream, and ends it. */
async function first(stream) {
  await stream.ready()
  const { value } = await stream.next()
  await stream.return()
  return value
}

async function znodes(client) {
  await client.create('/a')
  await client.ensurePath('/a/b')
  const watch = client.watch('/a')
  await watch.ready()
  await client.set('/a', '1')
  await first(watch)

  for (const read of ['get', 'exists', 'children', 'count']) await client[read]('/a')
  await client.childNodes('/a').next()
  await client.setAcl('/a', (await client.getAcl('/a')).acl)
  await client.setQuota('/a', { count: 9 })
  await client.quota('/a')
  await client.setQuota('/a', {})

  const created = [step.create('/b'), step.createIfAbsent('/b'), step.set('/b', '')]
  await client.txn({ steps: [...created, step.check('/b'), step.delete('/b')] })
  await client.txn({ when: [compare.exists('/a')] })
  await client.delete('/a/b')
  await client.deleteTree('/a')
}

async function session(client) {
  client.pause()
  client.resume()
  for (const request of ['reopen', 'sync', 'ephemerals', 'identities']) await client[request]()
  await client.requestJson('sync')
  await client.notices().return()
  await first(client.states())
  await client.traced(`00-${'1'.repeat(32)}-${'1'.repeat(16)}-01`).sync()
}

async function flags(client) {
  await client.ensurePath('/flags')
  await client.create('/flags/app', '{"flags": {}}')
  const flags = await client.flags('app')
  assert(await flags.waitUntilLive())

  flags.setContext({})
  assert.deepEqual(flags.snapshot().names(), [])
  for (const read of ['bool', 'string', 'number', 'json', 'details']) flags[read]('none', null)
}

async function settings(client) {
  const notes = await client.settings('notes')
  notes.set('theme', 'dark')
  notes.remove('theme')
  notes.add('tags', 'a')
  notes.discard('tags', 'a')
  notes.increment('starts')
  await notes.flush()
  assert.deepEqual([notes.get('starts'), notes.values], [1, { starts: 1, tags: [] }])
  notes.close()
}

async function locks(client) {
  const lease = await client.lock('l')
  await lease.downgrade()
  await Promise.all([client.lockHolders('l'), client.lockWaiters('l'), first(client.observeLock('l'))])
  await client.breakLock('l')
  assert(await lease.lost())
  await client.withLock('l', {}, () => {})
  await (await client.tryLock('l')).keep()

  const semaphore = client.semaphore('s')
  await semaphore.resize(2)
  await semaphore.withPermits({}, () => {})
  const held = [await semaphore.tryAcquire(), await semaphore.tryAcquire({ leaseMs: 60_000 })]
  await held[1].renew(60_000)
  await Promise.all([semaphore.state(), semaphore.holders(), semaphore.waiters(), first(semaphore.observe())])
  for (const permits of held) await permits.release()
  await (await semaphore.acquire()).release()
  await semaphore.delete()
}

async function elections(client) {
  const election = client.election('e')
  await election.withLeadership({}, () => {})
  await (await election.campaign()).release()
  const lease = await election.tryCampaign()
  await lease.proclaim('a')
  await Promise.all([election.leader(), first(election.observe())])

  const successor = election.campaign({ id: 'b' })
  await until(async () => (await election.candidates()).some(({ holder }) => holder === 'b'))
  await lease.handOver('b')
  await successor
  await election.depose()

  const group = client.group('g')
  await (await group.join('a')).update()
  await Promise.all([group.members(), first(group.observe())])
  await group.expel('a')
}

async function barriers(client) {
  const barrier = client.barrier('b')
  await barrier.wait(1)
  await (await barrier.enter(1)).release()
  await barrier.setLatch(1)
  for (const request of ['close', 'open', 'pass', 'countDown', 'waitForLatch', 'state']) await barrier[request]()
}

async function queues(client) {
  const queue = client.queue('q')
  await queue.configure()
  await queue.configure({ attempts: 1 })
  await queue.put(1)
  await queue.tryPut(2)
  await queue.putAll([{ data: 3 }, { data: 4 }])
  await queue.tryPutAll([{ data: 5 }, { data: 6 }])

  const job = await queue.take()
  await job.extend()
  await job.ack()
  await queue.withJob({}, () => {})
  await (await queue.tryTake()).run(() => {})
  for (const failing of await queue.takeBatch(2)) assert(await failing.nack())

  const [revived, discarded] = await queue.deadLetters()
  await queue.revive(revived.id)
  await queue.discard(discarded.id)
  await queue.ackAll(await queue.tryTakeBatch(2))

  await queue.put(7)
  assert(await (await queue.take()).nack())
  assert.equal(await queue.reviveAll(), 1)
  assert.equal((await queue.peek())[0].data, 7)
  assert.equal(await queue.purge(), 1)
  await queue.stats()
  await queue.delete()
}

async function values(client) {
  const counter = client.counter('c')
  await counter.set(1)
  await counter.add()
  await counter.compareAndSet(await counter.get(), 3)
  await counter.delete()

  const value = client.sharedValue('v')
  await value.set(1)
  await value.get()
  await value.delete()

  await client.tokenBucket('bucket', { capacity: 1, refill: 1 }).take()
  await client.idRange('ids').reserve()

  // The request reaches the recipe, whose methods need arguments.
  await assert.rejects(client.call('counter', 'add'), /key/)
  await assert.rejects(client.query('counter', 'get'), /key/)
  await assert.rejects(client.recipe('counter').add(), /key/)
}

async function partitions(client) {
  const group = client.assignment('shop')
  await group.create('r')
  await group.configure('r')
  await group.configureGroup()
  await group.weigh('r', [1])

  const member = await group.join('a')
  const { value: order } = await member[Symbol.asyncIterator]().next()
  const { epoch } = order
  await member.confirm(order)
  await group.waitUntilSettled('r')
  await member.fence((await member.owned('r'))[0])

  await group.commit('r', [{ partition: 0, offset: 2, epoch }])
  await group.ends('r', [{ partition: 0, end: 3 }])
  for (const read of ['groups', 'info', 'members', 'problem']) await group[read]()
  await Promise.all([group.resource('r'), group.offsets('r')])
  await group.propose([{ resource: 'r', partition: 0, epoch, members: ['a'] }])
  await member.reportLoad('r', [{ partition: 0, load: 5 }])

  const table = await group.table()
  await table.refresh()
  assert(table.owner('r', 'key') && table.ownerOf('r', 0) && table.members() && table.partitions('r'))
  await first(table.changes('r'))

  await group.pin('r', 0, 'a')
  await group.drain('a')
  await group.undrain('a')
  await group.freeze()
  await group.maintenance()
  assert.equal(await member.drain(), false)
  await member.release()

  await group.setOffsets('r', [{ partition: 0, offset: 7 }])
  assert.equal((await group.offsets('r'))[0].offset, 7n)
  await group.setOffsets('r', 0)
  assert.equal((await group.offsets('r'))[0].offset, 0n)
  await group.delete('r')
  await group.deleteGroup()
}

/** Runs a loop with a client of its own, which is closed when `body` has returned once. */
async function runUntilCalled(t, loop, body) {
  const client = await open(t)
  let isCalled = false
  const running = loop(client, async (argument) => {
    const result = await body(argument)
    isCalled = true
    return result
  })

  await Promise.race([running, until(() => isCalled)])
  await client.close()
  await running
  assert(isCalled)
}

async function loops(client, t) {
  const nothing = () => {}
  await client.queue('work').put(1)
  await runUntilCalled(t, (own, body) => own.queue('work').work(body), nothing)
  await runUntilCalled(t, (own, body) => own.election('run').run(body), nothing)

  const consume = (partition) => Promise.all([partition.commit(1), partition.reportLoad(1), partition.fence()])
  await client.assignment('run').create('r')
  await runUntilCalled(t, (own, body) => own.assignment('run').member('a').run(body), consume)

  const group = client.assignment('planned')
  await group.create('r', { strategy: 'external' })
  const member = await group.join('a')
  const plan = () => [{ resource: 'r', partition: 0, members: ['a'] }]
  await runUntilCalled(t, (own, body) => own.assignment('planned').planWith(body), plan)
  await member.release()
}

async function namespaces({ admin }) {
  await admin.createNamespace('n')
  assert.deepEqual(await admin.namespaces(), ['n'])
  await admin.removeNamespace('n')
}

async function components({ admin }) {
  await admin.standardRecipes()
  await admin.recipes()
  await admin.createInstance('copy', 'lock')
  for (const request of ['waitForMigration', 'suspend', 'resume']) await admin[request]('copy')
  await assert.rejects(admin.rollback('copy'), /no other component/)

  const installed = await admin.install(component)
  await admin.activate('limiter', installed.component)
  await admin.deactivate('limiter')
  await admin.removeInstance('limiter')
  await admin.uninstall(installed.component)
}

async function cluster({ admin }, t) {
  for (const request of ['status', 'sessions', 'joinToken']) await admin[request]()
  await admin.closeSession((await open(t, { reopen: false })).session)

  const noNode = net.createServer((socket) => socket.destroy()).listen(0, '127.0.0.1')
  t.after(() => noNode.close())
  await once(noNode, 'listening')

  // One node can do none of this, so the right refusal shows that the request was understood.
  await assert.rejects(admin.init(), /belongs to cluster/)
  await assert.rejects(admin.transferLeader(), /no other voter/)
  await assert.rejects(admin.addMember(`127.0.0.1:${noNode.address().port}`), /cannot be reached/)
  await assert.rejects(admin.promoteMember(9), /no member/)
  await assert.rejects(admin.removeMember(9), /no member/)
  await assert.rejects(admin.replaceMember(8, 9), /no member/)
}

async function access({ admin }) {
  await admin.createToken('t', [])
  await admin.createRole('r', ['read:/'])
  await admin.giveRole('r', 'token:t')
  await admin.takeRole('r', 'token:t')
  await admin.removeRole('r')
  await admin.grant('token:t', ['read:/'])
  await admin.revoke('token:t', ['read:/'])
  await admin.revokeToken('t')

  await Promise.all([admin.whoAmI(), admin.access(), admin.testAccess('read:/'), admin.audit()])
  await admin.requireGrants(true)
}

test('every method works with only its required arguments', { timeout: 300_000 }, async (t) => {
  const mocks = countCalls(t)
  assert(mocks.has('Client.breakLock'))
  const client = await open(t)

  const recipes = [locks, elections, barriers, queues, values, partitions, loops]
  for (const use of [znodes, session, flags, settings, ...recipes, namespaces, components, cluster, access]) {
    await t.test(use.name, () => use(client, t))
  }
  await client.close()

  const uncalled = [...mocks.keys()].filter((name) => mocks.get(name).callCount() === 0)
  assert.deepEqual(uncalled, [])
})
