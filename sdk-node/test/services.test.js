// The loops `work` and `run` in Node's own ways: signals and callbacks for errors. And namespaces.
const assert = require('node:assert/strict')
const { once } = require('node:events')
const test = require('node:test')
const quorate = require('quorate')
const { until, useServer } = require('./helper')

const open = useServer({ own: true })

/** Connects to an empty namespace. */
async function isolated(t) {
  const namespace = await open.server().namespace()
  const client = await quorate.connect(namespace.target)
  t.after(async () => {
    await client.close()
    await namespace.remove()
  })
  return client
}

test('a failure is reported, and the item is tried again', async (t) => {
  const queue = (await isolated(t)).queue('mails')
  await queue.configure({ retryDelayMs: 0 })
  await queue.put('hello')

  const stop = new AbortController()
  const errors = []
  const send = (job) => {
    if (job.attempts === 1) throw new Error('no mail server')
    stop.abort()
  }
  await queue.work(send, { signal: stop.signal, onError: (error) => errors.push(error.message) })

  assert.deepEqual(errors, ['no mail server'])
  const { ready, inFlight } = await queue.stats()
  assert.deepEqual([ready, inFlight], [0, 0])
})

test('a job that outlasts the grace period is aborted, and is no attempt', async (t) => {
  const queue = (await isolated(t)).queue('mails')
  await queue.put('endless')

  const stop = new AbortController()
  const send = async ({ signal }) => {
    stop.abort()
    await once(signal, 'abort')
    signal.throwIfAborted()
  }
  await queue.work(send, { signal: stop.signal, stopGraceMs: 1, onError: assert.fail })

  assert.equal((await queue.take()).attempts, 1)
})

test('a leader that is deposed ends its body before it leads again', async (t) => {
  const election = (await isolated(t)).election('cron')
  const stop = new AbortController()
  const steps = []
  const lead = async (lease) => {
    steps.push('begin')
    await assert.rejects(lease.release(), /belongs to `run`/)
    if (!lease.signal.aborted) await once(lease.signal, 'abort')
    steps.push('end')
  }
  const running = election.run(lead, { signal: stop.signal, onError: () => {} })

  await until(() => steps.length === 1)
  await election.depose()
  await until(() => steps.length === 3)
  stop.abort()
  await running

  assert.deepEqual(steps, ['begin', 'end', 'begin', 'end'])
  assert.equal(await election.leader(), null)
})

test('a loop that can never work rejects', async (t) => {
  const client = await isolated(t)
  const nothing = () => {}
  await assert.rejects(client.assignment('none').member('w1').run(nothing), quorate.NotFoundError)
  await assert.rejects(client.queue('mails').work(nothing, { concurrency: 1025 }), /1 to 1024/)
  assert.equal(process.listenerCount('SIGTERM'), 0)
})

test('namespaces share nothing, and a plain path has one warning', async (t) => {
  const [staging, prod] = [await isolated(t), await isolated(t)]
  await staging.queue('q').put('from staging')
  assert.equal(await prod.queue('q').tryTake(), null)

  const warn = t.mock.method(process, 'emitWarning', () => {})
  const plain = await quorate.connect(`${open.server().target}/prod`)
  t.after(() => plain.close())
  plain.queue('q')
  plain.election('e')
  assert.equal(warn.mock.callCount(), 1)
  assert.match(warn.mock.calls[0].arguments[0], /\?namespace=prod/)
})
