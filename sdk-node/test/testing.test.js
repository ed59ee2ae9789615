// Tests the server that `quorate/testing` starts, and its simulations.
const assert = require('node:assert/strict')
const { mkdtempSync, rmSync, writeFileSync } = require('node:fs')
const { tmpdir } = require('node:os')
const path = require('node:path')
const { test } = require('node:test')
const { simulate, startServer } = require('quorate/testing')

test('a server says that it starts before it is ready', async (t) => {
  const printed = t.mock.method(console, 'error', () => {})
  const server = await startServer()
  t.after(() => server.stop())

  assert.equal(printed.mock.callCount(), 1)
  assert.match(printed.mock.calls[0].arguments[0], /^quorate: Starting 1 node/)
})

test('a simulation shows the effect of a planner, and its failures', async (t) => {
  const folder = mkdtempSync(path.join(tmpdir(), 'quorate-'))
  t.after(() => rmSync(folder, { recursive: true }))
  const scenario = path.join(folder, 'a scenario.toml')
  const lines = [
    'resources = [{ name = "orders", partitions = 4 }]',
    'members = [{ id = "w", count = 2 }]',
    'events = [{ lose = "w1" }]',
  ]
  writeFileSync(scenario, lines.join('\n'))

  const allToFirst = async ({ members, resources: [{ resource, partitions }] }) => {
    const { id } = members.find(({ present }) => present)
    return partitions.map(({ partition }) => ({ resource, partition, members: [id] }))
  }
  const [start, loss] = await simulate(scenario, allToFirst)
  assert.deepEqual([start.imbalance, loss.unavailable, loss.unassigned], [200, 4, 0])

  const failing = () => assert.fail('no idea')
  const invalid = () => [{ resource: 'orders', partition: 9, members: ['w1'] }]
  await assert.rejects(simulate(scenario, failing), /no idea/)
  await assert.rejects(simulate(scenario, invalid), /partition 9/)
  await assert.rejects(simulate(path.join(folder, 'missing'), allToFirst), /missing/)
})
