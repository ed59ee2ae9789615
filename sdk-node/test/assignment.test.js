// Partition assignment: members, hand-over, routing, offsets, and planners of the user's own.
const assert = require('node:assert/strict')
const test = require('node:test')
const quorate = require('quorate')
const { until, useServer } = require('./helper')

const open = useServer()

/** Does what a member is asked to. `owned` has what it owns, with epochs. */
async function work(member, owned = new Map()) {
  for await (const order of member) {
    if (order.kind === 'acquire' && order.state === 'leader') owned.set(order.partition, order.epoch)
    else owned.delete(order.partition)
    await member.confirm(order)
  }
}

const next = async (member) => {
  for await (const order of member) return order
}

test('members share partitions and hand them over', async (t) => {
  const [a, b] = [await open(t), await open(t)]
  const group = a.assignment('shared')
  await group.create('orders', { partitions: 8, config: { a_b: 1.5 } })
  await assert.rejects(group.create('orders'), quorate.ConflictError)

  const one = await group.join('w1', { zone: 'a', meta: { max_age: 80 } })
  const [first, second] = [new Map(), new Map()]
  const working = [work(one, first)]
  await until(() => first.size === 8)

  const two = await b.assignment('shared').join('w2', { limits: { disk_gb: 5 } })
  working.push(work(two, second))
  await until(() => second.size === 4)
  await group.waitUntilSettled('orders')
  assert.deepEqual([...first.keys(), ...second.keys()].sort(), [0, 1, 2, 3, 4, 5, 6, 7])
  assert.deepEqual(new Map((await two.owned('orders')).map(({ partition, epoch }) => [partition, epoch])), second)

  const members = await group.members()
  assert.deepEqual([members[0].id, members[0].zone, members[0].meta], ['w1', 'a', { max_age: 80 }])
  assert.deepEqual([members[1].id, members[1].limits, members[1].present], ['w2', { disk_gb: 5 }, true])

  await two.release()
  await until(() => first.size === 8)
  await one.release()
  await Promise.all(working)

  const { partitions, replicas, strategy, config, spread } = await group.resource('orders')
  assert.deepEqual([partitions, replicas, strategy, config, spread], [8, 1, 'sticky', { a_b: 1.5 }, null])
  const { plans, resources } = await group.info()
  assert.deepEqual([resources, typeof plans[0].zxid], [['orders'], 'bigint'])

  await group.delete('orders')
  await group.deleteGroup()
  assert(!(await group.groups()).includes('shared'))
})

test('a former owner is refused', async (t) => {
  const client = await open(t)
  const group = client.assignment('fenced')
  await group.create('orders', { partitions: 1 })
  await client.create('/fenced')
  const [one, two] = [await group.join('w1'), await group.join('w2')]
  await group.pin('orders', 0, 'w1')

  const acquired = await next(one)
  const fence = await one.fence(acquired)
  const write = () => client.txn({ steps: [quorate.step.guard(fence), quorate.step.set('/fenced', 'done')] })
  await write()
  await group.commit('orders', [{ partition: 0, offset: 10, epoch: acquired.epoch }])
  await group.ends('orders', [{ partition: 0, end: 15n }])

  await group.pin('orders', 0, 'w2')
  const waiting = next(two)
  const release = await next(one)
  assert.deepEqual([release.kind, release.epoch], ['release', acquired.epoch])
  assert.equal(await one.confirm(release), true)
  const taken = await waiting
  assert(taken.kind === 'acquire' && taken.epoch > acquired.epoch)

  await assert.rejects(write(), quorate.GuardFailedError)
  await assert.rejects(one.fence(acquired), quorate.StaleFenceError)
  const late = [{ partition: 0, offset: 11, epoch: acquired.epoch }]
  await assert.rejects(group.commit('orders', late), quorate.StaleFenceError)

  const back = [{ partition: 0, offset: 9, epoch: taken.epoch }]
  await assert.rejects(group.commit('orders', back), quorate.ConflictError)
  await group.commit('orders', back, { rewind: true })
  assert.deepEqual(await group.offsets('orders'), [{ partition: 0, offset: 9n, end: 15n, lag: 6n }])
  await Promise.all([one.release(), two.release()])
})

test('the routing table answers locally and reports changes', async (t) => {
  const [a, b] = [await open(t), await open(t)]
  const group = a.assignment('routed')
  await assert.rejects(group.table(), quorate.NotFoundError)
  await group.create('orders', { partitions: 4 })
  const table = await group.table()
  assert.equal(table.owner('orders', 'customer-42'), null)

  const changes = table.changes('orders')
  assert.deepEqual(
    (await changes.next()).value.map(({ leader }) => leader),
    [null, null, null, null],
  )

  const member = await b.assignment('routed').join('w1', { meta: 'host:80' })
  const leaders = new Map()
  for await (const changed of changes) {
    for (const { partition, leader } of changed) leaders.set(partition, leader)
    if (leaders.size === 4) break
  }
  assert.deepEqual([...new Set(leaders.values())], ['w1'])

  const owner = table.owner('orders', 'customer-42')
  assert.deepEqual([owner.member.id, owner.member.meta], ['w1', 'host:80'])
  assert.deepEqual(table.owner('orders', Buffer.from('customer-42')), owner)
  assert.deepEqual(table.ownerOf('orders', owner.partition), owner)
  assert.equal(table.partitions('orders')[owner.partition].epoch, owner.epoch)
  assert.equal(table.members().length, 1)

  await table.refresh()
  assert.throws(() => table.owner('none', 'a'), quorate.NotFoundError)
  assert.throws(() => table.ownerOf('orders', 4), /0 to 3/)
  await member.release()
})

test('a lost session ends the iteration', async (t) => {
  const [a, b] = [await open(t), await open(t)]
  await a.assignment('lost').create('orders', { partitions: 1 })
  const member = await a.assignment('lost').join('w1')
  assert.equal((await next(member)).kind, 'acquire')
  const lost = (error) => error instanceof quorate.LeaseLostError && /session/.test(error.message)
  const waiting = assert.rejects(next(member), lost)
  await b.admin.closeSession(a.session)
  await waiting
  await until(() => member.signal.aborted)
  assert.equal(await next(member), undefined)
})

test('a lost member gets no unread orders', async (t) => {
  const [a, b] = [await open(t), await open(t)]
  await a.assignment('unread').create('orders', { partitions: 8 })
  const member = await a.assignment('unread').join('w1')
  assert.equal((await next(member)).kind, 'acquire')
  await b.admin.closeSession(a.session)
  await until(() => member.signal.aborted)
  await assert.rejects(next(member), quorate.LeaseLostError)
})

test('a planner of your own moves partitions', async (t) => {
  const client = await open(t)
  const group = client.assignment('planned')
  await group.create('orders', { partitions: 2, replicas: 2, states: { writer: 1, reader: 1 } })
  await group.weigh('orders', [5, 7])
  const members = [await group.join('w1'), await group.join('w2')]
  const working = members.map((member) => work(member))
  await group.waitUntilSettled('orders')

  await group.freeze()
  const { inputs, resources } = await group.problem()
  assert.deepEqual([resources[0].replicas, resources[0].weights], [2, { load: [5, 7] }])
  const reversed = ({ partition, epoch, members }) => ({
    resource: 'orders',
    partition,
    epoch,
    members: [...members].reverse(),
  })
  const changes = resources[0].partitions.map(reversed)
  assert.deepEqual(await group.propose(changes, { inputs, cause: 'a test' }), { applied: 2, outdated: 0, refused: {} })

  await group.waitUntilSettled('orders')
  const leaders = (await group.table()).partitions('orders').map(({ leader }) => leader)
  assert.deepEqual(
    leaders,
    changes.map((change) => change.members[0]),
  )
  assert.equal((await group.info()).plans[0].cause, 'a test')

  await Promise.all(members.map((member) => member.release()))
  await Promise.all(working)
})

test('settings and operations of a group', async (t) => {
  const client = await open(t)
  const group = client.assignment('settings')
  await group.create('orders', { partitions: 2, tags: ['ssd'], spread: 'zone', spreadSoft: true })
  await group.configure('orders', { partitions: 4, tolerance: 10, memberMax: 9 })
  const info = await group.resource('orders')
  assert.deepEqual([info.partitions, info.tolerance, info.memberMax, info.tags], [4, 10, 9, ['ssd']])
  await group.configureGroup({ handoverMs: 2500, movesMax: 3, lostMax: 1 })
  await group.maintenance()
  const { handoverMs, movesMax, lostMax, maintenance } = await group.info()
  assert.deepEqual([handoverMs, movesMax, lostMax, maintenance], [2500, 3, 1, 'manual'])
  await group.maintenance({ undo: true })
  const member = await group.join('w1', { graceMs: 60_000, tags: ['ssd'] })
  await group.drain('w1')
  assert.equal((await group.members())[0].drained, true)
  await group.undrain('w1')
  await assert.rejects(group.drain('w9'), quorate.NotFoundError)
  await assert.rejects(group.create('other', { partitions: -1 }), RangeError)
  await assert.rejects(group.create('other', { partition: 1 }), /partition is not an option/)
  await assert.rejects(group.join('w2', { limits: { disk: 'x' } }), /limits.disk must be a number/)
  await member.release()
})
