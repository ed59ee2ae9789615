// Tests the web console in a browser, against a real cluster.
//
// With QUORATE_PICTURES=1, three nodes are started, and the pictures in docs/images are taken. Not here: the routes, which
// are tested in Rust.
import assert from 'node:assert/strict'
import { mkdirSync, writeFileSync } from 'node:fs'
import path from 'node:path'
import { after, before, test } from 'node:test'
import { eventually, startBrowser, startCluster } from './setup.mjs'

const takesPictures = process.env.QUORATE_PICTURES !== undefined

/** A name that is HTML, and one that ends in `.txt` for people and in `.exe` for programs. */
const HTML = '<img src=x onerror="window.hacked=1">'
const REVERSED = 'invoice\u202Etxt.exe'

const SCREENS = [
  ['/console/cluster', 'Cluster'],
  ['/console/tree', 'Tree'],
  ['/console/tree?path=/shop/config', '/shop/config'],
  ['/console/sessions', 'Sessions'],
  ['/console/recipes', 'Recipes'],
  ['/console/recipes?instance=lock', 'lock'],
  ['/console/recipes?instance=lock&key=nightly', 'nightly'],
  ['/console/recipes?instance=queue&key=jobs', 'jobs'],
  ['/console/recipes?instance=counter&key=visits', 'visits'],
  ['/console/partitions', 'Partitions'],
  ['/console/partitions?group=orders', 'orders'],
  ['/console/partitions?group=orders&resource=orders&partition=3', 'Partition 3 of orders'],
  ['/console/metrics', 'Metrics of this node'],
]

/** @type {Awaited<ReturnType<typeof startCluster>>} */
let cluster
/** @type {Awaited<ReturnType<typeof startBrowser>>} */
let browser
/** What no page may do: errors in the console, and requests to other hosts. @type {string[]} */
const complaints = []

before(async () => {
  const started = await Promise.all([startCluster(takesPictures ? 3 : 1), startBrowser()])
  cluster = started[0]
  browser = started[1]
  const { run, begin } = cluster

  await eventually(() => run('counter', 'add', 'visits', '7'))
  await run('create', '/shop', 'a shop')
  await run('create', '/shop/config', '{"currency":"EUR","rates":[1,2.5],"open":true}')
  await run('create', '/hostile', '')
  await run('create', `/hostile/${HTML}`, '<script>window.hacked=1</script>\u202E\u0007 end')
  const large = path.join(cluster.data, 'large')
  writeFileSync(large, 'x'.repeat(1_000_000))
  await run('create', `/hostile/${REVERSED}`, '')
  await run('set', `/hostile/${REVERSED}`, '--file', large)
  for (const name of ['carts', 'orders', 'prices']) await run('create', `/shop/${name}`, '')

  // The command copies its orders, which confirms them.
  await run('part', 'create', 'orders', '--partitions', '24')
  for (const [id, zone] of [
    ['w1', 'a'],
    ['w2', 'a'],
    ['w3', 'b'],
  ]) {
    begin('part', 'join', 'orders', '--id', id, '--meta', `zone=${zone}`, '--', 'cat')
  }

  begin('lock', 'run', 'nightly', '--', 'sleep', '300')
  await run('queue', 'configure', 'jobs', '--attempts', '1')
  await run('queue', 'put', 'jobs', '{"order":17}')
  await run('queue', 'take', 'jobs', '--', 'false').catch(() => {})

  await eventually(async () => assert.match(await run('lock', 'show', 'nightly'), /holds/))
  await eventually(async () => assert.doesNotMatch(await run('part', 'ls', 'orders', '-o', 'json'), /"leader":\s*null/))
})

after(async () => {
  await browser?.stop()
  await cluster?.stop()
})

/**
 * Opens a screen and waits until it has its data.
 * @param {string} address
 */
async function open(address) {
  const page = await browser.context.newPage()
  page.on('console', (message) => message.type() === 'error' && complaints.push(`${address}: ${message.text()}`))
  page.on('pageerror', (error) => complaints.push(`${address}: ${error}`))
  page.on('request', (request) => {
    if (!request.url().startsWith(cluster.url)) complaints.push(`${address} requests ${request.url()}`)
  })
  await page.goto(cluster.url + address)
  await page.locator('main:not([aria-busy]) h1').waitFor()
  return page
}

test('every screen has its own address, and fits phones and large displays', async () => {
  for (const [address, title] of SCREENS) {
    const page = await open(address)
    assert.equal(await page.locator('h1').textContent(), title, address)
    assert.equal(await page.locator('.problem').count(), 0, `${address}: ${await page.locator('main').textContent()}`)
    assert.match((await page.locator('.command code').first().textContent()) ?? '', /^(quorate|curl) /)
    for (const width of [360, 1440]) {
      await page.setViewportSize({ width, height: 800 })
      const wide = await page.evaluate(() => document.documentElement.scrollWidth)
      assert.ok(wide <= width, `${address}: ${wide} pixels wide on a screen of ${width}`)
    }
    await page.close()
  }
  assert.deepEqual(complaints, [])
})

test('the page is painted before its data have arrived', async () => {
  const page = await open('/console/cluster')
  const paints = []
  // Requests for data are never answered.
  await page.addInitScript(() => {
    window.fetch = () => new Promise(() => {})
  })
  for (let round = 0; round < 5; round++) {
    await page.reload()
    const paint = await page.waitForFunction(() => performance.getEntriesByName('first-contentful-paint')[0]?.startTime)
    paints.push(Math.round(await paint.jsonValue()))
  }
  assert.equal(await page.locator('main table').count(), 0)
  // Printed only: a test asserts no duration.
  console.log(`first paint after ${paints.join(', ')} ms`)
  await page.close()
})

test('there is a dark mode', async () => {
  const page = await open('/console/cluster')
  const brightness = async (/** @type {'dark' | 'light'} */ colorScheme) => {
    await page.emulateMedia({ colorScheme })
    const color = await page.evaluate(() => getComputedStyle(document.documentElement).backgroundColor)
    return Number(/\d+/.exec(color)?.[0])
  }
  assert.ok((await brightness('dark')) < 60 && (await brightness('light')) > 200)
  await page.close()
})

test('hostile names and values are harmless and readable', async () => {
  const page = await open('/console/tree?path=/hostile')
  const names = await page.locator('td a').allTextContents()
  assert.deepEqual(names.sort(), [HTML, 'invoice⟨U+202E⟩txt.exe'].sort())
  await page.getByRole('link', { name: HTML }).first().click()
  await page.getByText('<script>window.hacked=1</script>⟨U+202E⟩⟨U+0007⟩ end').first().waitFor()
  const command = await page.locator('.command code').first().textContent()
  assert.equal(command, `quorate get '/hostile/${HTML}'`)
  await page.goto(`${cluster.url}/console/tree?path=${encodeURIComponent(`/hostile/${REVERSED}`)}`)
  await page.getByRole('button', { name: /Show more/ }).click()
  await page.getByRole('button', { name: 'hex' }).click()
  await page.getByText('000000  78 78 78').waitFor()
  assert.equal(await page.evaluate(() => Reflect.get(window, 'hacked')), undefined)
  assert.deepEqual(complaints, [])
  await page.close()
})

test('the keyboard is enough to find a znode and to change it', async () => {
  const page = await open('/console/cluster')
  const { keyboard } = page
  await keyboard.press('2')
  await page.getByRole('heading', { name: 'Tree', level: 1 }).waitFor()
  await page.getByLabel('Path', { exact: true }).waitFor()
  await keyboard.press('/')
  await keyboard.press('Control+A')
  await keyboard.type('/shop/config')
  await keyboard.press('Enter')
  await page.getByRole('heading', { name: '/shop/config', level: 1 }).waitFor()
  await page.locator('summary').waitFor()

  const focus = async (/** @type {string} */ selector) => {
    for (let steps = 0; steps < 60; steps++) {
      if (await page.evaluate((selector) => document.activeElement?.matches(selector), selector)) return
      await keyboard.press('Tab')
    }
    assert.fail(`Tab does not lead to ${selector}`)
  }

  await focus('summary')
  await keyboard.press('Enter')
  await focus('textarea')
  await keyboard.press('Control+A')
  await keyboard.type('{"currency":"USD"}')
  await keyboard.press('Tab')
  await keyboard.press('Enter')
  await page.getByRole('dialog').waitFor()
  await focus('dialog button.main')
  await keyboard.press('Enter')
  await page.getByText('"currency": "USD"').waitFor()
  assert.equal(await cluster.run('get', '/shop/config'), '{"currency":"USD"}')

  // The change is also in the live stream.
  await page.locator('#changes a').first().waitFor()
  await page.close()
})

test('a change needs a confirmation', async () => {
  const page = await open('/console/recipes?instance=lock&key=nightly')
  await page.getByRole('button', { name: 'Release …' }).click()
  await page.getByRole('dialog').getByRole('button', { name: 'Cancel' }).click()
  assert.match(await cluster.run('lock', 'show', 'nightly'), /holds/)
  await page.getByRole('button', { name: 'Release …' }).click()
  await page.getByRole('dialog').getByRole('button', { name: 'Release' }).click()
  await page.getByText('No client holds it.').waitFor()
  await page.goto(`${cluster.url}/console/recipes?instance=queue&key=jobs`)
  await page.getByRole('button', { name: /^Return / }).click()
  await page.getByRole('dialog').getByRole('button', { name: 'Return' }).click()
  await page.getByText('None.').waitFor()
  assert.match(await cluster.run('queue', 'show', 'jobs', '-o', 'json'), /"ready":\s*1/)
  assert.deepEqual(complaints, [])
  await page.close()
})

test('a missing permission is named, and a token helps', async () => {
  const secret = JSON.parse(
    await cluster.run('token', 'create', 'reader', '--grant', 'read:/shop', '-o', 'json'),
  ).secret
  await cluster.run('access', 'mode', 'granted')
  const page = await open('/console/tree?path=/shop')
  const problem = page.locator('main > .problem')
  assert.match((await problem.textContent()) ?? '', /Not permitted.*quorate access grant .* read \/shop/)
  await problem.getByRole('button', { name: 'Use a token' }).click()
  const dialog = page.getByRole('dialog')
  await dialog.getByLabel('Token').fill('qt_wrong')
  await dialog.getByRole('button', { name: 'Use' }).click()
  await dialog.getByText('isn’t known here').or(dialog.getByText("isn't known here")).waitFor()
  await dialog.getByLabel('Token').fill(secret)
  await dialog.getByRole('button', { name: 'Use' }).click()
  await page.getByRole('link', { name: 'config' }).waitFor()
  await page.locator('#identity', { hasText: 'token:reader' }).waitFor()
  await cluster.run('access', 'mode', 'open')
  await page.close()
})

test('pictures for the docs', { skip: !takesPictures && 'needs QUORATE_PICTURES=1' }, async () => {
  const pictures = {
    cluster: '/console/cluster',
    tree: '/console/tree?path=/shop/config',
    partitions: '/console/partitions?group=orders',
  }
  for (const [name, address] of Object.entries(pictures)) {
    const page = await open(address)
    await page.setViewportSize({ width: 1000, height: 640 })
    const picture = await page.screenshot({ scale: 'css' })
    assert.ok(picture.length < 100_000, `${name}: ${picture.length} bytes`)
    const folder = path.join(import.meta.dirname, '../../docs/images')
    mkdirSync(folder, { recursive: true })
    writeFileSync(path.join(folder, `console-${name}.png`), picture)
    await page.close()
  }
})
