// The settings of a user.
const assert = require('node:assert/strict')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const { test } = require('node:test')
const { useServer } = require('./helper')

const open = useServer()

test('offline edits survive a restart, and reach the other device', async (t) => {
  const store = fs.mkdtempSync(path.join(os.tmpdir(), 'quorate-settings-'))
  t.after(() => fs.rmSync(store, { recursive: true, maxRetries: 3 }))
  const options = { user: 'node', defaults: { theme: 'light' }, local: ['window'] }
  const laptop = await (await open(t)).settings('notes', options)
  const client = await open(t)

  client.pause()
  const before = await client.settings('notes', { ...options, store })
  before.set('theme', 'dark')
  before.set('window', 3)
  before.add('tags', 'work')
  before.close()
  const phone = await client.settings('notes', { ...options, store })
  assert.deepEqual([phone.get('window'), phone.status.pending], [3, 2])

  const changes = laptop.changes
  client.resume()
  assert.deepEqual((await changes.next()).value, ['tags', 'theme'])
  assert.deepEqual(laptop.values, { theme: 'dark', tags: ['work'] })
  await phone.flush()
  assert.throws(() => phone.increment('theme'), { code: 'BadArguments' })
  phone.close()
})

test('a token comes from the function of the app', async (t) => {
  const client = await open(t)
  const settings = await client.settings('notes', { token: async () => 'qt_unknown' })
  await assert.rejects(settings.flush(), { code: 'AuthFailed', message: /isn't known/ })
  settings.close()
})
