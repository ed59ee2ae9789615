// Tests the three faces of `examples/notes` together: a window, a Swift program and a page.
//
// `cargo xtask verify notes` builds them, and sets the variables that start them. The programs reach
// the nodes through proxies, so that the test can cut their network.
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { connect, createServer } from 'node:net'
import path from 'node:path'
import { createInterface } from 'node:readline'
import { test } from 'node:test'
import { addNote, root, serveFiles } from './example.mjs'
import { eventually, startBrowser, startCluster } from './setup.mjs'

/** @param {string} name */
const variable = (name) => process.env[name] ?? assert.fail(`${name} is not set`)

/**
 * Forwards connections to the nodes, unless it is offline.
 * @param {string[]} endpoints
 */
async function startNetwork(endpoints) {
  /** @type {Set<import('node:net').Socket>} */
  const sockets = new Set()
  let isOffline = false

  /** @param {string} endpoint */
  const forward = (endpoint) =>
    createServer((near) => {
      if (isOffline) return near.destroy()
      const far = connect(Number(endpoint.split(':')[1]), '127.0.0.1')
      for (const socket of [near, far]) {
        sockets.add(socket)
        socket.on('error', () => {})
        socket.on('close', () => [near, far].map((side) => side.destroy()))
      }
      return near.pipe(far).pipe(near)
    })
  const servers = endpoints.map(forward)
  await Promise.all(servers.map((server) => once(server.listen(0, '127.0.0.1').unref(), 'listening')))

  /** @param {boolean} offline */
  const setOffline = (offline) => {
    isOffline = offline
    if (offline) for (const socket of sockets) socket.destroy()
  }
  const addresses = servers.map((server) => /** @type {import('node:net').AddressInfo} */ (server.address()))
  return { target: `quorate://${addresses.map(({ port }) => `127.0.0.1:${port}`)}`, setOffline }
}

/**
 * Starts a face that takes commands, prints its theme and notes, and exits with its input.
 * @param {string[]} command
 * @param {NodeJS.ProcessEnv} env
 */
function startFace([program, ...args], env) {
  const child = spawn(program, args, { env, stdio: ['pipe', 'pipe', 'inherit'] })
  const closed = once(child, 'close')
  let shown = ''
  createInterface({ input: child.stdout }).on('line', (line) => {
    if (/^(light|dark):/.test(line)) shown = line.trim()
  })

  return {
    /** @param {string} line */
    type: (line) => child.stdin.write(`${line}\n`),
    /** @param {string} expected */
    shows: (expected) => eventually(async () => assert.equal(shown, expected)),
    stop: async () => {
      child.stdin.end()
      await closed
    },
  }
}

test('three faces edit offline, and are equal after the loss of the leader', async (t) => {
  /** @type {(() => unknown)[]} */
  const cleanups = []
  t.after(async () => {
    for (const cleanup of cleanups.reverse()) await cleanup()
  })
  /**
   * @template {{ stop: () => unknown }} T
   * @param {T} started
   */
  const keep = (started) => {
    cleanups.push(started.stop)
    return started
  }

  const home = mkdtempSync(path.join(variable('QUORATE_TEST_FOLDER'), 'notes-'))
  cleanups.push(() => rmSync(home, { recursive: true }))
  const display = spawn(variable('QUORATE_TEST_DISPLAY'), { stdio: ['ignore', 'pipe', 'inherit'] })
  cleanups.push(() => display.kill())
  const [number] = await once(createInterface({ input: display.stdout }), 'line')

  const cluster = keep(await startCluster(3))
  await cluster.run('flags', 'set', 'app', path.join(root, 'examples/notes/flags.json'))
  await cluster.run('settings', 'set', 'notes', 'ann', 'notes', '["Old"]')
  const network = await startNetwork(cluster.endpoints)
  const env = { ...process.env, HOME: home, DISPLAY: `:${number}`, PYTHONPATH: path.join(root, 'sdk-python/python') }
  const driver = path.join(root, 'sdk-python/tests/notes_driver.py')
  const startDesktop = () => keep(startFace(['python3', '-B', driver, network.target], env))
  const phoneCommand = [...JSON.parse(variable('QUORATE_TEST_PHONE')), 'ann', network.target, `${home}/phone`]
  const startPhone = () => keep(startFace(phoneCommand, env))

  const { context } = keep(await startBrowser())
  const page = await keep(await serveFiles()).openTab(context, cluster.urls)
  let desktop = startDesktop()
  let phone = startPhone()
  await desktop.shows('light: Old')
  await phone.shows('light: Old')
  await page.getByText('Old').waitFor()
  await page.getByText('Hello from the cluster').waitFor()

  network.setOffline(true)
  await context.setOffline(true)
  desktop.type('add Buy milk')
  desktop.type('theme dark')
  phone.type('add Call Bob')
  phone.type('done Old')
  await addNote(page, 'Water the plants')
  await desktop.shows('dark: Old, Buy milk')
  await phone.shows('light: Call Bob')
  await page.getByText('Offline, 1 to send').waitFor()

  // The edits survive a restart of the apps.
  await Promise.all([desktop.stop(), phone.stop()])
  desktop = startDesktop()
  phone = startPhone()
  await desktop.shows('dark: Old, Buy milk')
  await phone.shows('light: Call Bob')

  await cluster.killLeader()
  network.setOffline(false)
  await context.setOffline(false)
  const { notes } = await eventually(async () => {
    const { settings } = JSON.parse(await cluster.run('settings', 'export', 'notes', 'ann'))
    assert.deepEqual(
      [settings.theme, ...settings.notes.toSorted()],
      ['dark', 'Buy milk', 'Call Bob', 'Water the plants'],
    )
    return settings
  })
  await desktop.shows(`dark: ${notes.join(', ')}`)
  await phone.shows(`dark: ${notes.join(', ')}`)
  await page.locator('html.dark').waitFor()
  await eventually(async () => assert.deepEqual(await page.locator('li span').allTextContents(), notes))
})
