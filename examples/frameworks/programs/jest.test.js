// A user's tests for jest, which runs each file in a context with its own globals and modules.
const quorate = require('quorate')
const { startServer } = require('quorate/testing')

let server
let namespace
let client

beforeAll(async () => {
  server = await startServer()
})

afterAll(() => server.stop())

beforeEach(async () => {
  namespace = await server.namespace()
  client = await quorate.connect(namespace.target)
})

afterEach(async () => {
  await client.close()
  await namespace.remove()
})

test('a worker gets what was put', async () => {
  const queue = client.queue('mails')
  await queue.put({ to: ['ann'] })

  const stop = new AbortController()
  const sent = []
  const send = (job) => {
    sent.push(job.data)
    stop.abort()
  }
  await queue.work(send, { signal: stop.signal })

  expect(sent).toStrictEqual([{ to: ['ann'] }])
})

test('bytes and errors have the classes of the test', async () => {
  await client.create('/bytes', new Uint8Array([1, 2]))
  expect((await client.get('/bytes')).data).toEqual(Buffer.from([1, 2]))

  await expect(client.create('/bytes', '')).rejects.toBeInstanceOf(quorate.NodeExistsError)
  await expect(client.create('/bytes', '')).rejects.toBeInstanceOf(Error)
})
