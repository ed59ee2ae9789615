// Grants and tokens. This file has a server of its own, because clients without a grant are refused meanwhile.
const assert = require('node:assert/strict')
const test = require('node:test')
const quorate = require('quorate')
const { until, useServer } = require('./helper')

const open = useServer({ own: true })

test('a token has exactly its grants', async (t) => {
  const client = await open(t)
  const { admin } = client
  await client.create('/granted', 'v1')
  const { secret } = await admin.createToken('phone', ['read:/granted'], { validMs: 60_000, note: 'a test' })
  await admin.requireGrants(true)
  t.after(() => admin.requireGrants(false))
  const device = await open(t, { token: secret })
  assert.equal((await device.get('/granted')).data.toString(), 'v1')
  const refused = { code: 'NoAuth', message: /token:phone has no permission write for \/granted/ }
  await assert.rejects(device.set('/granted', 'v2'), refused)
  await admin.createRole('editor', ['write:/granted'])
  await admin.giveRole('editor', 'token:phone')
  await device.set('/granted', 'v2')
  assert.deepEqual((await device.admin.whoAmI()).roles, ['editor'])
  assert((await admin.testAccess('write:/granted', { identity: 'token:phone' })).granted)
  assert((await admin.audit({ last: 100 })).some((entry) => entry.event === 'denied'))
  await admin.requireGrants(false)
  await admin.revokeToken('phone')
  await assert.rejects(quorate.connect(open.server().target, { token: secret }), { code: 'AuthFailed' })
  await assert.rejects(quorate.connect('db1.example', { token: secret }), { message: /without encryption/ })
})

test('a token may end with a newline, as in a file', async (t) => {
  const { secret } = await (await open(t)).admin.createToken('file', ['read:/'])

  const client = await open(t, { token: `${secret}\n` })
  assert((await client.identities()).includes('token:file'))
})

test('flags without a grant have their defaults, and one warning', async (t) => {
  const { admin } = await open(t)
  const { secret } = await admin.createToken('stranger', ['read:/other'])
  await admin.requireGrants(true)
  t.after(() => admin.requireGrants(false))
  const warn = t.mock.method(process, 'emitWarning', () => {})

  const flags = await (await open(t, { token: secret })).flags('app')
  await until(() => flags.bool('on', true) && warn.mock.callCount() > 0)
  assert.equal(flags.bool('on', false), false)
  assert.equal(warn.mock.callCount(), 1)
  assert.match(warn.mock.calls[0].arguments[0], /token:stranger has no permission read for \/flags\/app/)
  await admin.requireGrants(false)
})
