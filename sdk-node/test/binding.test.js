// What breaks in native modules: cancellation, threads, garbage, and the end of a process.
const assert = require('node:assert/strict')
const { execFile } = require('node:child_process')
const test = require('node:test')
const v8 = require('node:v8')
const vm = require('node:vm')
const { Worker } = require('node:worker_threads')
const quorate = require('quorate')
const { until, useServer } = require('./helper')

const open = useServer()
const entry = JSON.stringify(require.resolve('quorate'))

v8.setFlagsFromString('--expose-gc')
const collectGarbage = vm.runInNewContext('gc')

/** Runs a program in a process of its own; returns its exit code, output and time. */
function run(program) {
  const target = JSON.stringify(open.server().target)
  const code = `const { connect } = require(${entry}); const target = ${target}; (async () => { ${program} })()`
  return new Promise((resolve) => {
    execFile(process.execPath, ['-e', code], { timeout: 30_000 }, (error, stdout, stderr) => {
      resolve({ code: error ? (error.code ?? error.signal) : 0, stdout, stderr })
    })
  })
}

test('aborting an acquisition at any moment never leaks a lock', async (t) => {
  const a = await open(t)
  const b = await open(t)
  const times = []
  for (let i = 0; i < 9; i++) {
    const start = performance.now()
    await (await b.lock('race')).release()
    times.push((performance.now() - start) / 2)
  }
  const usual = times.sort((one, other) => one - other)[4]
  let granted = 0
  for (let round = 0; round < 300; round++) {
    const stop = new AbortController()
    const acquiring = b.lock(`race-${round}`, { signal: stop.signal })
    // From before the request is sent until after the grant has arrived.
    const abortAt = performance.now() + (round % 30) * (usual / 15)
    while (performance.now() < abortAt) await new Promise(setImmediate)
    stop.abort()
    const lease = await acquiring.catch((error) => assert.equal(error.name, 'AbortError'))
    if (lease) granted++
    await lease?.release()
  }
  for (let round = 0; round < 300; round++) {
    const key = `race-${round}`
    await until(async () => (await a.lockHolders(key)).length + (await a.lockWaiters(key)).length === 0)
  }
  t.diagnostic(`${granted} of 300 were granted before they were aborted`)
})

test('aborting while waiting withdraws the call, and jobs go back to the queue', async (t) => {
  const client = await open(t)
  const lease = await client.lock('held')
  const stop = new AbortController()
  const waiting = client.lock('held', { signal: stop.signal })
  await until(async () => (await client.lockWaiters('held')).length === 1)
  stop.abort(new Error('enough'))
  await assert.rejects(waiting, /enough/)
  await until(async () => (await client.lockWaiters('held')).length === 0)
  await lease.release()
  await assert.rejects(client.lock('held', { signal: AbortSignal.abort() }), { name: 'AbortError' })

  const queue = client.queue('aborted')
  const taking = queue.take({ signal: AbortSignal.timeout(50) })
  await assert.rejects(taking, { name: 'TimeoutError' })
  await queue.put('still there')
  assert.equal((await queue.take()).data, 'still there')
})

test('workers that are terminated under load leave the others working', async (t) => {
  const program = `const { connect } = require(${entry})
    const { parentPort, workerData } = require('node:worker_threads')
    connect(workerData).then(async (client) => {
      client.lock('worker'); client.lock('worker'); client.watch('/').next()
      parentPort.postMessage('ready')
      for (;;) await Promise.all(Array.from({ length: 50 }, () => client.get('/', { local: true })))
    })`
  const client = await open(t)
  for (let round = 0; round < 5; round++) {
    const workers = Array.from(
      { length: 4 },
      () => new Worker(program, { eval: true, workerData: open.server().target }),
    )
    await Promise.all(
      workers.map(async (worker) => {
        await new Promise((resolve, reject) => worker.once('message', resolve).once('error', reject))
        await worker.terminate()
      }),
    )
    assert.equal((await client.get('/')).path, '/')
  }
})

test('a process ends by itself when nothing is awaited, and not before', async () => {
  const idle = run(`const client = await connect(target); await client.lock('idle'); client.watch('/')`)
  const waiting = run(`const client = await connect(target); const lease = await client.lock('process')
    setTimeout(() => lease.release(), 300).unref()
    await client.lock('process'); console.log('granted')`)
  const exiting = run(`const client = await connect(target)
    for (let i = 0; i < 50; i++) client.lock('exit'); client.watch('/').next(); setTimeout(() => process.exit(5), 100)`)
  const results = await Promise.all([idle, waiting, exiting])
  assert.deepEqual([results[0].code, results[0].stderr], [0, ''])
  assert.deepEqual([results[1].code, results[1].stdout], [0, 'granted\n'], 'a timer without a reference is enough')
  assert.equal(results[2].code, 5)
})

test('closing settles the calls that have not finished', async (t) => {
  const client = await open(t)
  await client.lock('closing')
  const calls = [client.lock('closing'), client.queue('closing').take(), client.watch('/').next()]
  for (let i = 0; i < 200; i++) calls.push(client.get('/'))
  await client.close()
  const results = await Promise.allSettled(calls)
  assert.equal(results[0].status, 'rejected')
  const errors = results.filter(({ status }) => status === 'rejected')
  assert(errors.every(({ reason }) => reason instanceof quorate.QuorateError))
})

test('a client that is collected as garbage closes its session, unless it holds a lease', async (t) => {
  const observer = await open(t)
  const connectAndForget = async (use) => {
    const client = await quorate.connect(open.server().target)
    await use(client)
    return client.session
  }
  const forgotten = await connectAndForget((client) => client.create('/garbage', '', { mode: 'ephemeral' }))
  const holding = await connectAndForget((client) => client.lock('garbage'))
  await until(async () => {
    collectGarbage()
    return (await observer.exists('/garbage')) === null
  })
  const sessions = (await observer.admin.sessions()).sessions.map(({ session }) => session)
  assert.deepEqual([sessions.includes(forgotten), sessions.includes(holding)], [false, true])
  assert.equal((await observer.lockHolders('garbage')).length, 1)
  await observer.admin.closeSession(holding)
})

/** Waiting for a loss doesn't keep the process alive, and the notice may follow the last reply. */
function keepAlive(t) {
  const deadline = setTimeout(() => {}, 60_000)
  t.after(() => clearTimeout(deadline))
}

test('a session that ends while a lock is held aborts the signal and withLock', async (t) => {
  keepAlive(t)
  const client = await open(t)
  const admin = await open(t)
  let signal
  const working = client.withLock('lost', {}, async (lease) => {
    signal = lease.signal
    await admin.admin.closeSession(lease.session)
    await new Promise(() => {})
  })
  await assert.rejects(working, quorate.LeaseLostError)
  assert(signal.aborted && signal.reason instanceof quorate.LeaseLostError)
})

test('a retry waits for the body that has lost its lease', async (t) => {
  keepAlive(t)
  const client = await open(t)
  const election = client.election('overlap')
  const kinds = [
    [(options, body) => client.withLock('overlap', options, body), () => client.breakLock('overlap')],
    [(options, body) => election.withLeadership(options, body), () => election.depose()],
  ]
  for (const [run, revoke] of kinds) {
    const events = []
    let endOldBody
    const first = run({}, async () => {
      await new Promise((resolve) => {
        endOldBody = resolve
        revoke()
      })
      events.push('old ends')
    })
    await assert.rejects(first, quorate.LeaseLostError)

    const retry = run({}, () => events.push('new begins'))
    await assert.rejects(run({ timeoutMs: 200 }, assert.fail), /earlier body .* still runs/)
    await assert.rejects(run({ signal: AbortSignal.timeout(10) }, assert.fail), { name: 'TimeoutError' })

    endOldBody()
    await retry
    assert.deepEqual(events, ['old ends', 'new begins'])
  }
})

test('large values, unusual bytes and unusual names come back as they were', async (t) => {
  const client = await open(t)
  const large = Buffer.alloc(1024 * 1024, 'x')
  const bytes = Uint8Array.from({ length: 256 }, (_, i) => i)
  for (const [name, data] of [
    ['large', large],
    ['bytes', bytes],
    ['ä b"\'\\%', 'ü\0🙂'],
    ['empty', ''],
  ]) {
    await client.create(`/${name}`, data)
    assert(Buffer.from(data).equals((await client.get(`/${name}`)).data), name)
  }
  const part = new Uint8Array(bytes.buffer, 5, 3)
  await client.set('/bytes', part)
  assert.deepEqual([...(await client.get('/bytes')).data], [5, 6, 7])
  await assert.rejects(client.set('/bytes', Buffer.alloc(1024 * 1024 + 1)), quorate.TooLargeError)
  await assert.rejects(client.get('/a\ud800'), RangeError)
})

test('operations take no more memory, however many there are', async (t) => {
  const client = await open(t)
  await client.create('/memory', 'x'.repeat(100))
  const read = async (count) => {
    const one = async () => {
      for (let i = 0; i < count / 200; i++) await client.get('/memory', { local: true })
    }
    await Promise.all(Array.from({ length: 200 }, one))
    collectGarbage()
    return process.memoryUsage().rss / 1e6
  }
  // V8 takes its memory in steps. With a leak of 40 bytes for each operation no round would be below the limit.
  let before = await read(50_000)
  for (let round = 0; round < 10; round++) {
    const after = await read(50_000)
    t.diagnostic(`${before.toFixed(0)} MB, then ${after.toFixed(0)} MB`)
    if (after < before + 2) return
    before = after
  }
  assert.fail('the memory grows with each 50,000 operations')
})
