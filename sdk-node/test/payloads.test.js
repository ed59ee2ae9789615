// What the SDK stores for others, as the command line reads and writes it.
const assert = require('node:assert/strict')
const { execFileSync } = require('node:child_process')
const os = require('node:os')
const test = require('node:test')
const { fromBytes, toBytes } = require('quorate')
const { findServer } = require('quorate/testing')
const { useServer } = require('./helper')

const open = useServer()

const command = (args, input) =>
  execFileSync(findServer(), ['--endpoints', open.server().target, ...args], { input, timeout: 60_000 })
const bytes = (...texts) => texts.map((text) => Buffer.from(text, 'latin1'))

test('bytes pass between Node and the command line', async (t) => {
  const queue = (await open(t)).queue('bytes')

  for (const item of bytes('\x00\xff', 'plain', '', '{"b": 1.10,  "a": 2}', '\xef\xbb\xbfmark')) {
    await queue.put(fromBytes(item))
    assert.deepEqual(command(['queue', 'take', 'bytes', '--raw']), item)
  }

  for (const item of bytes('\x00\xff', 'plain', '{"a":1}', '{"base64":"aGk="}', '{"base64":"?/w"}')) {
    command(['queue', 'put', 'bytes', '-'], item)
    assert.deepEqual(await queue.withJob({}, (job) => toBytes(job.data)), item)
  }
})

test('a holder is described by its host and process', async (t) => {
  const client = await open(t)
  const semaphore = client.semaphore('described', { limit: 1 })
  const own = { host: os.hostname(), pid: process.pid, program: 'payloads.test.js' }

  for (const [meta, expected] of [
    [undefined, own],
    ['mine', 'mine'],
  ]) {
    const leases = [
      await client.lock('described', { meta }),
      await client.tryLock('tried', { meta }),
      await semaphore.acquire({ meta }),
    ]
    const holders = await Promise.all([
      client.lockHolders('described'),
      client.lockHolders('tried'),
      semaphore.holders(),
    ])

    for (const [holder] of holders) assert.deepEqual(holder.meta, expected)
    for (const lease of leases) await lease.release()
  }

  await client.lock('shared', { shared: true })
  assert.equal((await client.lockHolders('shared'))[0].meta, null)
})
