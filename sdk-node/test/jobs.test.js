// Jobs of a queue: extending them, losing them, and what counts as an attempt.
const assert = require('node:assert/strict')
const { once } = require('node:events')
const test = require('node:test')
const quorate = require('quorate')
const { useServer } = require('./helper')

const open = useServer()

/** Waits until the job's signal is aborted. A timer keeps the process alive meanwhile. */
async function aborted(job) {
  const deadline = setTimeout(() => assert.fail('the signal was not aborted'), 20_000)
  if (!job.signal.aborted) await once(job.signal, 'abort')
  clearTimeout(deadline)
}

test('a job that outlasts its visibility timeout runs once', async (t) => {
  const queue = (await open(t)).queue('slow')
  await queue.configure({ visibilityMs: 2000 })
  await queue.put('item')

  const result = await queue.withJob({}, async (job) => {
    await assert.rejects(queue.take({ timeoutMs: 4000 }), quorate.OperationTimeoutError)
    return job.isHeld
  })

  assert.equal(result, true)
  const { ready, delayed, inFlight } = await queue.stats()
  assert.deepEqual([ready, delayed, inFlight], [0, 0, 0])
})

test('a lost job aborts its signal, and withJob rejects after the body', async (t) => {
  const client = await open(t)
  const admin = await open(t)
  const queue = client.queue('lost-job')
  await queue.put('item')

  let hasEnded = false
  const working = queue.withJob({}, async (job) => {
    await admin.admin.closeSession(client.session)
    await aborted(job)
    await admin.get('/')
    hasEnded = true
  })
  await assert.rejects(working, quorate.LeaseLostError)
  assert(hasEnded)

  await assert.rejects(queue.withJob({ timeLimitMs: 50 }, aborted), /time limit/)
  assert.equal(await queue.withJob({}, (job) => job.attempts), 3)
})

test('a cancellation is no attempt, and a failure waits for the retry delay', async (t) => {
  const queue = (await open(t)).queue('attempts')
  const settings = await queue.configure({ retryDelayMs: 600_000, retryDelayMaxMs: 900_000 })
  assert.deepEqual([settings.retryDelayMs, settings.retryDelayMaxMs], [600_000, 900_000])
  await queue.put('item')

  const shutdown = new AbortController()
  const cancelled = queue.withJob({ signal: shutdown.signal }, (job) => {
    shutdown.abort()
    job.signal.throwIfAborted()
  })
  await assert.rejects(cancelled, { name: 'AbortError' })

  const first = await queue.tryTake()
  assert.equal(first.attempts, 1)
  await first.nack('at once', { delayMs: 0 })

  const second = await queue.tryTake()
  const failing = second.run(() => Promise.reject(new Error('of the body')))
  await assert.rejects(failing, /of the body/)
  const { ready, delayed, deadDropped } = await queue.stats()
  assert.deepEqual([ready, delayed, deadDropped], [0, 1, 0])
})

test('long lists are put and acknowledged in pieces', async (t) => {
  const queue = (await open(t)).queue('long-lists')
  const { ids } = await queue.putAll(Array.from({ length: 60 }, (_, data) => ({ data })))
  assert.equal(new Set(ids).size, 60)

  const jobs = []
  while (jobs.length < 60) jobs.push(...(await queue.takeBatch(24)))
  assert.deepEqual(await queue.ackAll(jobs), [])
  assert.equal((await queue.stats()).inFlight, 0)
  await assert.rejects(queue.ackAll([{}]), TypeError)
})
