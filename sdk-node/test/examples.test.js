// Runs the programs in `examples/`, whose lines with `//>` are the expected output, and the code of the manuals.
const assert = require('node:assert/strict')
const { execFile } = require('node:child_process')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const test = require('node:test')
const { promisify } = require('node:util')
const { useServer } = require('./helper')

const open = useServer()
const root = path.join(__dirname, '..')

async function run(args, cwd = root) {
  const env = { ...process.env, QUORATE_ENDPOINTS: open.server().target }
  const { stdout } = await promisify(execFile)(process.execPath, args, { cwd, env, timeout: 30_000 })
  return stdout
}

for (const name of fs.readdirSync(path.join(root, 'examples'))) {
  test(`the example ${name} prints what it says`, async () => {
    const file = path.join(root, 'examples', name)
    const expected = [...fs.readFileSync(file, 'utf8').matchAll(/^\/\/> (.*)$/gm)].map(([, line]) => `${line}\n`)
    assert.equal(await run([file]), expected.join(''))
  })
}

const readme = fs.readFileSync(path.join(root, 'README.md'), 'utf8')
const flagsPage = fs.readFileSync(path.join(root, '../docs/flags.md'), 'utf8')

function blocks(page, language = 'js') {
  return [...page.matchAll(new RegExp(`^\`\`\`${language}\\n(.*?)^\`\`\`$`, 'gms'))].map(([, block]) => block)
}

/** Publishes the flags of docs/flags.md, and returns the folder of an app that has installed quorate. */
async function app(t) {
  const client = await open(t)
  await client.ensurePath('/flags/app')
  await client.set('/flags/app', blocks(flagsPage, 'json')[0])

  const folder = fs.mkdtempSync(path.join(os.tmpdir(), 'quorate-app-'))
  t.after(() => fs.rmSync(folder, { recursive: true }))
  fs.mkdirSync(path.join(folder, 'node_modules'))
  fs.symlinkSync(root, path.join(folder, 'node_modules/quorate'))
  fs.symlinkSync(path.join(root, 'node_modules/@openfeature'), path.join(folder, 'node_modules/@openfeature'))
  return folder
}

/** Runs a block of a manual. One that doesn't connect itself gets the client of the section "Connect". */
function runBlock(block, folder) {
  const program = block.includes('connect(')
    ? block.replace('quorate://127.0.0.1:2281', open.server().target)
    : `import { connect } from 'quorate'\nconst client = await connect()\n${block}\nawait client.close()`
  return run(['--input-type=module', '--eval', program], folder)
}

test('the code in README.md runs twice, and prints what it says', async (t) => {
  const folder = await app(t)
  assert(blocks(readme).length >= 9)

  for (const block of blocks(readme).flatMap((block) => [block, block])) {
    const output = await runBlock(block, folder)
    for (const [, expected] of block.matchAll(/console\.log\(.*\) \/\/ (.*)$/gm)) {
      assert(output.includes(`${expected}\n`), `${block}\nprinted ${output}`)
    }
  }
})

test('the service of README.md leads, works and stops', async (t) => {
  const service = blocks(readme).find((block) => block.includes('function serve('))
  const start = `
    import { setTimeout as sleep } from 'node:timers/promises'
    await client.queue('mail').put('for the service')
    let stopped = 0
    let running = 0
    async function report(...args) {
      if (++running === 3) process.kill(process.pid, 'SIGTERM')
      await sleep(60_000, null, { signal: args.at(-1) }).catch(() => console.log('stopped'))
      // The leader and the member end at once, and the job at a second signal, which ends its grace period.
      if (++stopped === 2) process.kill(process.pid, 'SIGTERM')
      return 1
    }
    await serve(client, report, report, report)`

  assert.equal(await runBlock(service + start, await app(t)), 'stopped\nstopped\nstopped\n')
})

test('the provider of docs/flags.md starts with the flags of the cluster', async (t) => {
  const provider = blocks(flagsPage).find((block) => block.includes('QuorateProvider'))
  const read = "console.log(await OpenFeature.getClient().getStringValue('title', ''))"

  assert.equal(await runBlock(provider + read, await app(t)), 'Hello\n')
})
