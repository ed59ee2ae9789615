// What can be said without a server: the exported names, arguments, errors, and what users see if something is missing.
const assert = require('node:assert/strict')
const { execFileSync, spawnSync } = require('node:child_process')
const fs = require('node:fs')
const net = require('node:net')
const os = require('node:os')
const path = require('node:path')
const test = require('node:test')
const quorate = require('quorate')
const native = require('../lib/native')
const { parse, stringify } = require('../lib/json')

const root = path.join(__dirname, '..')
const read = (file) => fs.readFileSync(path.join(root, file), 'utf8')

test('CommonJS, ESM and the types have the same names', async () => {
  const names = Object.keys(quorate).sort()
  const esm = await import('quorate')
  assert.deepEqual(Object.keys(esm).sort(), names)
  assert.equal(esm.Client, quorate.Client)
  const declared = [read('index.d.ts'), read('types/errors.d.ts')].flatMap((text) =>
    [...text.matchAll(/^export (?:class|const|function) (\w+)/gm)].map(([, name]) => name),
  )
  assert.deepEqual([...new Set(declared)].sort(), names)
  const testing = await import('quorate/testing')
  assert.deepEqual(Object.keys(testing).sort(), Object.keys(require('quorate/testing')).sort())
})

test('the types have the methods of every class', () => {
  const { Admin } = require('../lib/admin')
  const classes = { Admin, Client: quorate.Client, ...require('../lib/recipes'), ...require('../lib/values') }
  const { Job, Lease } = require('../lib/lease')
  const { Assignment, PartitionMembership, RoutingTable } = require('../lib/assignment')
  Object.assign(classes, {
    Job,
    Lease,
    ...require('../lib/leases'),
    Assignment,
    PartitionMembership,
    RoutingTable,
    ...require('../lib/flags'),
  })

  const types = [
    'index.d.ts',
    ...['admin', 'assignment', 'flags', 'leases', 'recipes'].map((name) => `types/${name}.d.ts`),
  ]
    .map(read)
    .join('\n')

  for (const [name, { prototype }] of Object.entries(classes)) {
    const [, body] = types.match(new RegExp(`^export (?:class|interface) ${name}\\b.*?\\{\\n(.*?)^\\}`, 'ms'))
    const declared = [...body.matchAll(/^ {2}(?:readonly )?(\w+)[?:(<]/gm)].map(([, member]) => member)
    const members = Object.getOwnPropertyNames(prototype).filter((member) => member !== 'constructor')
    assert.deepEqual(
      members.filter((member) => !declared.includes(member)),
      [],
      `missing in the type ${name}`,
    )
    const own = ['Client', 'Job'].includes(name) ? [] : declared.filter((member) => !members.includes(member))
    assert.deepEqual(own, [], `missing in the class ${name}`)
  }
})

test('every request, lease, stream and error code of the shared crate can be reached', () => {
  const sources = fs.readdirSync(path.join(root, 'lib')).map((file) => read(`lib/${file}`))
  const used = new Set(
    sources.flatMap((text) => [...text.matchAll(/'([a-z_]+(?:\.[a-z_]+)?)'/g)].map(([, name]) => name)),
  )
  const names = native.names().flat()
  assert(names.length > 70)
  const missing = names.filter((name) => !used.has(name.replace(/^admin\./, '')))
  assert.deepEqual(missing, [])
  for (const { name, retry } of native.errorCodes()) {
    const ErrorClass = quorate[name.endsWith('Error') ? name : `${name}Error`]
    assert(ErrorClass.prototype instanceof quorate.QuorateError, name)
    const error = new ErrorClass({ code: name, retry, subject: '/a', detail: '', message: 'text' })
    assert.deepEqual([error.path, error.maybeApplied, error.name], ['/a', retry === 'unknown', ErrorClass.name])
  }
})

test('wrong types and values are refused before anything is sent', async () => {
  const client = quorate.connectLazy('127.0.0.1:1')
  const refused = [
    [() => client.get(), TypeError, /path must be a string, not undefined/],
    [() => client.set('/a', 5), TypeError, /data must be a string or a Uint8Array, not number 5/],
    [() => client.set('/a', 'x', { version: 1.5 }), RangeError, /version must be a whole number/],
    [() => client.set('/a', 'x', { version: 2 ** 31 }), RangeError, /from 0 to 2147483647/],
    [() => client.get('/a', { locale: true }), TypeError, /locale is not an option here; there are signal, local/],
    [() => client.get('/a', { local: 1 }), TypeError, /local must be true or false/],
    [() => client.get('/a', { signal: 1 }), TypeError, /signal must be an AbortSignal/],
    [() => client.get('/a', null), TypeError, /options must be an object, not null/],
    [() => client.create('/a', '', { mode: 'ttl' }), TypeError, /ttlMs and the mode ttl/],
    [() => client.create('/a', '', { mode: 'other' }), RangeError, /mode must be one of persistent/],
    [() => client.counter('a').add(2 ** 60), RangeError, /beyond 2\^53 it must be a bigint/],
    [() => client.counter('a').add(2n ** 63n), RangeError, /delta must be from/],
    [() => client.queue('a').put(undefined), TypeError, /data must be a JSON value, not undefined/],
    [() => client.queue('a').putAll({}), TypeError, /items must be an array/],
    [() => client.withLock('a', {}), TypeError, /body must be a function/],
    [() => client.txn([]), TypeError, /transaction must be an object/],
    [() => client.txn({ steps: [{ path: '/a' }] }), TypeError, /kind must be a string/],
    [() => client.watch('/a', { since: 'x' }), TypeError, /since must be a bigint/],
    [() => quorate.connect(5), TypeError, /target must be a string/],
    [() => quorate.connect('a', { timeoutMs: 0 }), RangeError, /timeoutMs/],
    [() => quorate.connect('a', { cluster: 'x' }), RangeError, /32 hex digits/],
  ]

  for (const [call, ErrorClass, message] of refused) {
    await assert.rejects(
      async () => call(),
      (error) => {
        assert(error instanceof ErrorClass, `${call}: ${error}`)
        assert.match(error.message, message)
        return error.code === 'BadArguments'
      },
    )
  }
  await client.close()
})

test('numbers in JSON keep their digits, and text that looks like a number stays text', () => {
  const value = {
    n: 2n ** 64n,
    negative: -(2n ** 70n),
    text: '12345678901234567890',
    small: 5,
    real: 1.5,
    deep: ['"1"', 7n],
  }
  const text = stringify(value)
  assert.equal(text.includes(`"n":${2n ** 64n}`), true)
  assert.deepEqual(parse(text), { ...value, deep: ['"1"', 7] })
  assert.equal(parse('"\\"12345678901234567890"'), '"12345678901234567890')
})

test('without a server, the error names the address and the reason', { timeout: 60_000 }, async () => {
  const server = net.createServer().listen(0, '127.0.0.1')
  await new Promise((resolve) => server.once('listening', resolve))
  const address = `127.0.0.1:${server.address().port}`
  await new Promise((resolve) => server.close(resolve))
  // A client that tried again until its timeout would miss the deadline of this test.
  await assert.rejects(quorate.connect(address, { operationTimeoutMs: 300_000 }), (error) => {
    assert(error instanceof quorate.ConnectionLossError)
    assert.match(error.message, new RegExp(`${address}.*refused`, 'i'))
    return true
  })
  await assert.rejects(quorate.connect('ftp://x'), quorate.BadArgumentsError)
})

test('a panic of the native part is an exception', () => {
  assert.throws(() => native.panicForTest('a bug'), /a bug/)
})

test('a missing or broken native part is explained', (t) => {
  const folder = fs.mkdtempSync(path.join(os.tmpdir(), 'quorate-'))
  t.after(() => fs.rmSync(folder, { recursive: true }))
  for (const name of ['index.js', 'package.json', 'lib']) {
    fs.cpSync(path.join(root, name), path.join(folder, name), { recursive: true })
  }
  const load = () =>
    spawnSync(process.execPath, ['-e', `require(${JSON.stringify(folder)})`], { encoding: 'utf8' }).stderr
  assert.match(load(), /the native part is missing.*Install quorate again.*https:\/\/rustup\.rs/s)
  fs.writeFileSync(path.join(folder, 'quorate.node'), 'no library')
  assert.match(load(), /the native part can't be loaded: .*install quorate again on this machine/s)
})

test('the packed files are those that users need', () => {
  const output = execFileSync('npm', ['pack', '--dry-run', '--json', '--ignore-scripts'], {
    cwd: root,
    encoding: 'utf8',
  })
  const files = JSON.parse(output)[0].files.map((file) => file.path)
  for (const file of [
    'index.js',
    'index.mjs',
    'index.d.ts',
    'testing.js',
    'lib/client.js',
    'types/errors.d.ts',
    'README.md',
  ]) {
    assert(files.includes(file), file)
  }
  assert(!files.some((file) => file.startsWith('src/') || file.startsWith('test/') || file.endsWith('.node')))
})
