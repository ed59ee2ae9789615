// Tests the server that `quorate/testing` starts.
const assert = require('node:assert/strict')
const { test } = require('node:test')
const { startServer } = require('quorate/testing')

test('a server says that it starts before it is ready', async (t) => {
  const printed = t.mock.method(console, 'error', () => {})
  const server = await startServer()
  t.after(() => server.stop())

  assert.equal(printed.mock.callCount(), 1)
  assert.match(printed.mock.calls[0].arguments[0], /^quorate: Starting 1 node/)
})
