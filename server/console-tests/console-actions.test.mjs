// Makes every change of the console three times: directly; behind nginx, first without the permission; and with the
// command that its dialog shows.
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import path from 'node:path'
import { after, before, test } from 'node:test'
import { promisify } from 'node:util'
import { ACTIONS, closeSession, LIMIT_FLAG, prepare } from './actions.mjs'
import { PASSWORD, startNginx } from './nginx.mjs'
import { complaints, logIn, newTab, press, topDialog } from './screens.mjs'
import { eventually, startBrowser, startCluster } from './setup.mjs'

/** @typedef {import('./actions.mjs').Action} Action */
/** @typedef {import('./actions.mjs').Cluster} Cluster */
/** @typedef {import('playwright-core').Page} Page */
/** @typedef {Awaited<ReturnType<typeof newTab>>} Tab */

/** @type {Awaited<ReturnType<typeof startBrowser>>} */
let browser

before(async () => {
  browser = await startBrowser()
})

after(() => browser?.stop())

/** @param {import('node:test').TestContext} context */
async function preparedCluster(context) {
  const cluster = await startCluster(1)
  context.after(cluster.stop)
  await prepare(cluster)
  return cluster
}

/** @param {Cluster} cluster @param {Action} action @param {boolean} isDone */
async function assertDone({ run }, { shows, has, lacks }, isDone) {
  const output = await run(...shows.split(' '))
  const check = isDone === (has !== undefined) ? assert.match : assert.doesNotMatch
  check(output, /** @type {RegExp} */ (has ?? lacks))
}

/**
 * Does all but the last click.
 * @param {Tab} tab
 * @param {Action} action
 */
async function fillIn({ page, open }, { screen, button, inputs, message }) {
  await open(screen)
  const named = { name: button, exact: true }
  await page.getByRole('button', named).or(page.getByRole('switch', named)).first().click()

  for (const [name, value] of Object.entries(inputs ?? {})) {
    const input = topDialog(page)
      .locator('label', { hasText: new RegExp(`^${name}`) })
      .locator('> *')
    const isChoice = await input.evaluate((element) => element.tagName === 'SELECT')
    await (isChoice ? input.selectOption(value) : input.fill(value))
  }
  if (message === undefined) return

  if (inputs) await press(topDialog(page), 'Check')
  await page.getByLabel('Difference').locator('.added').first().waitFor()
  await topDialog(page).getByLabel('Message').fill(message)
}

/** @param {Page} page @param {Action} action */
async function confirm(page, action) {
  await press(topDialog(page), action.confirm)
  await page.locator('#notice:not(:empty)').waitFor({ state: 'attached' })
}

/**
 * Runs a test for each action.
 * @param {import('node:test').TestContext} context
 * @param {Cluster} cluster
 * @param {Tab} tab
 * @param {(action: Action) => Promise<void>} finish Makes the change that a dialog is filled in for.
 */
async function eachAction(context, cluster, tab, finish) {
  for (const [name, action] of Object.entries({ ...ACTIONS, 'close a session': await closeSession(cluster) })) {
    await context.test(name, async () => {
      await fillIn(tab, action)
      await eventually(() => assertDone(cluster, action, false))
      await finish(action)
      await eventually(() => assertDone(cluster, action, true))
    })
  }

  assert.ok((await cluster.run('flags', 'get', 'shop')).includes(LIMIT_FLAG))
  assert.deepEqual(complaints, [])
  await tab.page.close()
}

test('each action works', async (context) => {
  const cluster = await preparedCluster(context)
  const tab = await newTab(browser.context, cluster.url)
  await eachAction(context, cluster, tab, (action) => confirm(tab.page, action))
})

test('each action needs its permission, and works behind nginx', async (context) => {
  const cluster = await preparedCluster(context)
  const token = async (/** @type {string[]} */ ...args) =>
    JSON.parse(await cluster.run('token', 'create', ...args, '-o', 'json')).secret
  const operator = await token('operator', '--grant', 'admin')
  const guest = await token('guest', '--grant', 'read:/')
  // For the command line. The visitors of the proxy have this address too, and must not get its grant.
  await cluster.run('access', 'grant', 'ip:127.0.0.1', 'admin')
  await cluster.run('access', 'mode', 'granted')

  const nginx = await startNginx(cluster.url)
  context.after(nginx.stop)
  await browser.context.setHTTPCredentials(PASSWORD)
  const tab = await newTab(browser.context, nginx.url)
  const { page } = tab
  const useToken = (/** @type {string} */ secret) =>
    page.evaluate((secret) => sessionStorage.setItem('quorate-token', secret), secret)

  await page.goto(`${nginx.url}/`)
  await page.getByRole('heading', { name: 'Overview' }).waitFor()
  await tab.open('data?path=/shop')
  await page.getByText('Not permitted').waitFor()
  await logIn(page, operator)
  await page.getByText('None since this page was opened.').waitFor()
  await eventually(async () => {
    await cluster.run('set', '/shop', 'old')
    assert.ok((await page.locator('#changes a').count()) > 0, 'changes pass the proxy')
  })

  await eachAction(context, cluster, tab, async (action) => {
    await useToken(guest)
    await press(topDialog(page), action.confirm)
    await topDialog(page)
      .getByText(/Not permitted.*quorate access grant/)
      .waitFor()
    await assertDone(cluster, action, false)

    await useToken(operator)
    await confirm(page, action)
  })
})

test('the command of each action does the same', async (context) => {
  const cluster = await preparedCluster(context)
  const tab = await newTab(browser.context, cluster.url)
  const PATH = `${path.dirname(process.env.QUORATE_BIN ?? '')}:${process.env.PATH}`
  const env = { ...process.env, PATH, QUORATE_ENDPOINTS: cluster.endpoints.join(',') }

  await eachAction(context, cluster, tab, async (action) => {
    if (action.needsFile) return confirm(tab.page, action)
    const command = await topDialog(tab.page).locator('.same code').textContent()
    await promisify(execFile)('bash', ['-c', command ?? 'false'], { env })
  })
})
