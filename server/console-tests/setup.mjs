// A cluster and a browser for the tests of the console.
//
// The cluster runs on free ports, and its data are temporary. It exits when its standard input is closed, and the browser
// when the connection to it is, so neither outlives the tests. Not here: what is tested.
import { execFile, spawn } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import path from 'node:path'
import { createInterface } from 'node:readline'
import { promisify } from 'node:util'
import { chromium } from 'playwright-core'

/** Longer than anything takes on a busy machine, in ms. */
export const PATIENCE = 30_000

const program = process.env.QUORATE_BIN ?? 'quorate'

/** Arguments that keep Chromium from using the network by itself. */
const QUIET = [
  '--disable-gpu',
  '--disable-quic',
  '--no-first-run',
  '--disable-background-networking',
  '--disable-component-update',
  '--disable-sync',
]

/**
 * Starts a cluster with the standard recipes.
 * @param {number} nodes
 * @param {string[]} more Further arguments of `quorate dev`.
 */
export async function startCluster(nodes, ...more) {
  const args = ['dev', '--output', 'json', '--random-ports', '--commands', '--nodes', String(nodes), ...more]
  const server = spawn(program, args, { stdio: ['pipe', 'pipe', 'inherit'] })
  const ended = new Promise((resolve) => server.once('close', resolve))
  const line = await new Promise((resolve, reject) => {
    createInterface({ input: server.stdout }).once('line', resolve)
    ended.then(() => reject(new Error('the cluster did not start')))
  })
  const { endpoints, http, data } = JSON.parse(line)
  const env = { ...process.env, QUORATE_ENDPOINTS: endpoints.join(',') }
  /** Runs `quorate` with these arguments, and returns its output. @param {string[]} args */
  const run = async (...args) => (await promisify(execFile)(program, args, { env })).stdout.trim()
  /** Starts `quorate` with these arguments; it is ended with the tests. @param {string[]} args */
  const begin = (...args) => {
    const child = spawn(program, args, { env, stdio: ['pipe', 'ignore', 'ignore'] })
    children.push(child)
    return child
  }
  /** @type {import('node:child_process').ChildProcess[]} */
  const children = []
  const stop = async () => {
    for (const child of children) child.kill('SIGTERM')
    server.stdin.end()
    await ended
  }
  const kill = (/** @type {number | string} */ node) => server.stdin.write(`kill ${node}\n`)
  const killLeader = async () => {
    const { leader } = JSON.parse(await run('cluster', 'status', '--output', 'json'))
    kill(leader)
  }
  const urls = http.map((/** @type {string} */ address) => `http://${address}`)
  return { url: urls[0], urls, endpoints, data, run, begin, kill, killLeader, stop }
}

/** Starts Chromium with an empty profile. */
export async function startBrowser() {
  const profile = mkdtempSync(path.join(tmpdir(), 'quorate-console-'))
  const context = await chromium.launchPersistentContext(profile, {
    executablePath: process.env.QUORATE_CHROMIUM ?? '/usr/bin/chromium',
    headless: true,
    args: QUIET,
    env: { ...process.env, HOME: profile },
    viewport: { width: 1440, height: 900 },
    timeout: PATIENCE,
  })
  context.setDefaultTimeout(PATIENCE)
  const stop = async () => {
    await context.close()
    rmSync(profile, { recursive: true, force: true })
  }
  return { context, stop }
}

/**
 * Repeats an attempt until it succeeds.
 * @template T
 * @param {() => Promise<T>} attempt
 */
export async function eventually(attempt) {
  const deadline = Date.now() + PATIENCE
  for (;;) {
    try {
      return await attempt()
    } catch (error) {
      if (Date.now() > deadline) throw error
    }
    await new Promise((resolve) => setTimeout(resolve, 50))
  }
}
