// Tests the screens of the web console in a browser, against the cluster of `quorate dev --demo`.
//
// With QUORATE_PICTURES=1, the pictures in docs/images are taken. Not here: changes (console-actions.test.mjs), and the
// routes, which are tested in Rust.
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import path from 'node:path'
import { after, before, test } from 'node:test'
import { complaints, logIn, newTab, press, topDialog } from './screens.mjs'
import { eventually, startBrowser, startCluster } from './setup.mjs'

const takesPictures = process.env.QUORATE_PICTURES !== undefined

/** A name that is HTML, and one that ends in `.txt` for people and in `.exe` for programs. */
const HTML = '<img src=x onerror="window.hacked=1">'
const REVERSED = 'invoice\u202Etxt.exe'

/** The address of each screen, its title, and something that it shows. @type {[string, string, RegExp][]} */
const SCREENS = [
  ['overview', 'Overview', /The queue mails has \d+ dead letters/],
  ['locks', 'Locks', /report on app-\d.*report on app-\d/],
  ['locks?key=sales-report', 'sales-report', /Waiting, in order.*report on app-\d/],
  ['elections', 'Elections', /scheduler on app-\d/],
  ['elections?key=scheduler', 'scheduler', /Candidates, in order.*scheduler on app-\d/],
  ['queues', 'Queues', /thumbnails12/],
  ['queues?key=mails', 'mails', /the mailbox is full/],
  ['queues?key=thumbnails', 'thumbnails', /product-12\.jpg/],
  ['partitions', 'Partitions', /orders 448/],
  ['partitions?group=orders', 'orders', /Zone eu-west-1a.*leads 12, follows 12.*Zone eu-west-1b/],
  ['partitions?group=orders&resource=orders&partition=3', 'Partition 3 of orders', /Why it is there.*worker-\d/],
  ['flags', 'Flags', /25% on, 75% off, except by 1 rule/],
  ['flags?set=shop&flag=new-checkout', 'new-checkout', /If email ends with "@shop.example".*for a quarter/],
  ['flags?set=shop&view=history', 'Flags', /Version 2 current.*Version 1/],
  ['settings', 'Settings', /shop/],
  ['settings?app=shop', 'shop', /customer-17customer-23/],
  ['settings?app=shop&user=customer-17', 'customer-17', /theme"dark".*Staff/],
  ['data', 'Data', /shop/],
  ['data?path=/flags/shop', '/flags/shop', /Change it on the screen Flags/],
  ['data?view=keys', 'Data', /Lagging watches.*\/service\/3/],
  ['data?view=keys&prefix=/service/shop-db/', '/service/shop-db/', /leader.*members\/2/],
  ['data?view=keys&key=/service/shop-db/leader', '/service/shop-db/leader', /db-2.*History.*changed.*created/],
  ['data?view=leases', 'Data', /1 lease.*members\/db-1/],
  ['cluster', 'Cluster', /all 3 nodes answer/],
  ['sessions', 'Sessions', /leads the election scheduler/],
  ['recipes', 'Recipes', /Mean fuel/],
  ['recipes?instance=counter&key=visits', 'visits', /Number7/],
  ['access', 'Access', /storefront.*read:\/shop/],
  ['access?view=issuers', 'Access', /quorate access issuer add/],
  ['metrics', 'Metrics of this node', /Requests per second/],
  // The addresses of 0.1.0.
  ['tree?path=/shop/config', '/shop/config', /"currency": "EUR"/],
  ['recipes?instance=lock', 'Locks', /sales-report/],
  ['recipes?instance=queue&key=mails', 'mails', /Dead letters/],
]

/** @type {Awaited<ReturnType<typeof startCluster>>} */
let cluster
/** @type {Awaited<ReturnType<typeof startBrowser>>} */
let browser
/** @type {import('playwright-core').Page} */
let page
/** @type {(screen: string) => Promise<void>} */
let open

before(async () => {
  browser = await startBrowser()
  cluster = await startCluster(3, '--demo')
  const tab = await newTab(browser.context, cluster.url)
  page = tab.page
  open = tab.open
  await cluster.run('counter', 'add', 'visits', '7')
})

after(async () => {
  await browser?.stop()
  await cluster?.stop()
})

/** Waits until the screen has a text. @param {RegExp} text */
const shows = (text) => eventually(async () => assert.match((await page.locator('main').textContent()) ?? '', text))

/** Writes a file, and returns its path. @param {string} name @param {string} content */
function file(name, content) {
  writeFileSync(path.join(cluster.data, name), content)
  return path.join(cluster.data, name)
}

test('every screen has its own address, and fits phones and large displays', async () => {
  for (const [address, title, text] of SCREENS) {
    await open(address)
    await shows(text)
    assert.equal(await page.locator('h1').textContent(), title, address)
    assert.equal(await page.locator('.problem').count(), 0, `${address}: ${await page.locator('main').textContent()}`)
    assert.match((await page.locator('.same code').textContent()) ?? '', /^(quorate|curl) /)
    for (const width of [360, 1440]) {
      await page.setViewportSize({ width, height: 900 })
      const wide = await page.evaluate(() => document.documentElement.scrollWidth)
      assert.ok(wide <= width, `${address}: ${wide} pixels wide on a screen of ${width}`)
    }
  }
  assert.deepEqual(complaints, [])
})

test('pictures for the docs', { skip: !takesPictures && 'needs QUORATE_PICTURES=1' }, async () => {
  const pictures = {
    overview: 'overview',
    partitions: 'partitions?group=orders',
    flags: 'flags?set=shop&flag=new-checkout',
  }
  // Time for the charts to fill.
  await page.waitForTimeout(100_000)
  await page.setViewportSize({ width: 1240, height: 720 })
  for (const [name, address] of Object.entries(pictures)) {
    await open(address)
    const picture = await page.screenshot({ scale: 'css' })
    assert.ok(picture.length < 100_000, `${name}: ${picture.length} bytes`)
    writeFileSync(path.join(import.meta.dirname, `../../docs/images/console-${name}.png`), picture)
  }
})

test('the page is painted before its data have arrived', async () => {
  const waiting = await browser.context.newPage()
  // Requests for data are never answered.
  await waiting.addInitScript(() => {
    window.fetch = () => new Promise(() => {})
  })
  await waiting.goto(`${cluster.url}/console/cluster`)
  await waiting.waitForFunction(() => performance.getEntriesByName('first-contentful-paint').length > 0)
  assert.equal(await waiting.locator('main table').count(), 0)
  await waiting.close()
})

test('there is a dark mode', async () => {
  await open('cluster')
  const brightness = async (/** @type {'dark' | 'light'} */ colorScheme) => {
    await page.emulateMedia({ colorScheme })
    const color = await page.evaluate(() => getComputedStyle(document.documentElement).backgroundColor)
    return Number(/\d+/.exec(color)?.[0])
  }
  assert.ok((await brightness('dark')) < 60 && (await brightness('light')) > 200)
})

test('on a phone, the menu opens with a button', async () => {
  await page.setViewportSize({ width: 390, height: 800 })
  await open('overview')
  assert.equal(await page.getByRole('navigation', { name: 'Screens' }).isVisible(), false)
  await press(page, 'Menu')
  await page.getByRole('link', { name: 'Queues', exact: true }).click()
  await shows(/thumbnails/)
  await page.setViewportSize({ width: 1440, height: 900 })
})

test('hostile names and values are harmless and readable', async () => {
  await cluster.run('create', '--parents', `/hostile/${HTML}`, '<script>window.hacked=1</script>\u202E\u0007 end')
  await cluster.run('create', `/hostile/${REVERSED}`, '--file', file('large', 'x'.repeat(1_000_000)))

  await open('data?path=/hostile')
  const names = await page.locator('td a').allTextContents()
  assert.deepEqual(names.sort(), [HTML, 'invoice⟨U+202E⟩txt.exe'].sort())
  await page.getByRole('link', { name: HTML }).first().click()
  await page.getByText('<script>window.hacked=1</script>⟨U+202E⟩⟨U+0007⟩ end').first().waitFor()
  assert.equal(await page.locator('.same code').textContent(), `quorate get '/hostile/${HTML}'`)
  assert.equal(await page.evaluate(() => Reflect.get(window, 'hacked')), undefined)

  await open(`data?path=${encodeURIComponent(`/hostile/${REVERSED}`)}`)
  await press(page, /Show more/)
  await press(page, 'hex')
  await page.getByText('000000  78 78 78').waitFor()
  assert.deepEqual(complaints, [])
})

test('large numbers are shown with all their digits', async () => {
  const large = '{"id":9007199254740993}'
  await cluster.run('create', '/number', large)
  await cluster.run('queue', 'put', 'numbers', '--json', large)
  await cluster.run('settings', 'set', 'shop', 'numbers', 'cart', large)
  for (const screen of ['data?path=/number', 'queues?key=numbers', 'settings?app=shop&user=numbers']) {
    await open(screen)
    await shows(/"id": ?9007199254740993/)
  }
})

test('the keyboard is enough to find a znode and to change it', async () => {
  await open('cluster')
  const { keyboard } = page
  await keyboard.press('8')
  await page.getByLabel('Path', { exact: true }).waitFor()
  await keyboard.press('/')
  await keyboard.press('Control+A')
  await keyboard.type('/shop/config')
  await keyboard.press('Enter')
  await page.getByRole('heading', { name: '/shop/config', level: 1 }).waitFor()

  const focus = async (/** @type {string} */ selector) => {
    for (let steps = 0; steps < 60; steps++) {
      if (await page.evaluate((selector) => document.activeElement?.matches(selector), selector)) return
      await keyboard.press('Tab')
    }
    assert.fail(`Tab does not lead to ${selector}`)
  }

  await focus('main button.main')
  await keyboard.press('Enter')
  await focus('textarea')
  await keyboard.press('Control+A')
  await keyboard.type('{"currency":"USD"}')
  await focus('dialog button.main')
  await keyboard.press('Enter')
  await shows(/"currency": "USD"/)
  assert.equal(await cluster.run('get', '/shop/config'), '{"currency":"USD"}')

  // The change is also in the live stream.
  await page.locator('#changes a').first().waitFor()
})

test('a change that is cancelled does nothing', async () => {
  await open('queues?key=thumbnails')
  await press(page, 'Purge')
  await press(topDialog(page), 'Cancel')
  assert.match(await cluster.run('queue', 'show', 'thumbnails', '-o', 'json'), /"ready":\s*12/)
})

test('a context can be tried, and so can a permission', async () => {
  await open('flags?set=shop&flag=free-shipping-from')
  await press(page, 'Try a context')
  await topDialog(page).getByLabel('Context').fill('{"plan": "plus", "country": "NL"}')
  await press(topDialog(page), 'Evaluate')
  await topDialog(page).getByText('Value20Variantmember').waitFor()

  await open('access')
  await press(page, 'Test a permission')
  await topDialog(page).getByLabel('Identity').fill('token:storefront')
  await topDialog(page).getByLabel('Path or name').fill('/shop/prices')
  await topDialog(page).getByLabel('Permission').selectOption('read')
  await press(topDialog(page), 'Test')
  await topDialog(page).getByText('Allowed by a grant').waitFor()
  await topDialog(page).getByLabel('Permission').selectOption('backup')
  await topDialog(page).getByLabel('Path or name').fill('')
  await press(topDialog(page), 'Test')
  await topDialog(page).getByText('Refused').waitFor()
})

test('invalid flags are refused, and so is a change that would overwrite another', async () => {
  const document = await cluster.run('flags', 'get', 'shop')
  await open('flags?set=shop&flag=winter-banner')
  await press(page, 'Edit')
  const definition = topDialog(page).getByLabel('Definition')
  const valid = await definition.inputValue()
  await definition.fill(valid.replace('"defaultVariant": "on"', '"defaultVariant": "onn"'))
  await press(topDialog(page), 'Check')
  await topDialog(page)
    .getByRole('alert')
    .getByText(/no variant "onn"/)
    .waitFor()

  await definition.fill(valid.replace('DISABLED', 'ENABLED'))
  await press(topDialog(page), 'Check')
  await page.getByLabel('Message').fill('Winter has come')
  await cluster.run('flags', 'set', 'shop', file('flags.json', document.replace('50', '60')))
  await press(topDialog(page), 'Publish')
  await topDialog(page)
    .getByText(/another client has changed shop/)
    .waitFor()
  assert.doesNotMatch(await cluster.run('flags', 'log', 'shop'), /Winter/)
})

test('a namespace can be chosen, and its empty screens show the commands that fill them', async () => {
  await cluster.run('namespace', 'create', 'staging')
  await open('queues')
  await page.getByLabel('Namespace').selectOption('staging')
  await shows(/There is no queue/)
  const put = (await page.locator('.empty code').textContent()) ?? ''
  await cluster.run(...put.split(' ').slice(1))
  await shows(/jobs1/)

  await page.getByRole('link', { name: 'Flags', exact: true }).click()
  await shows(/There are no flags/)
  await press(page, 'New set')
  await topDialog(page).getByLabel('Name of the flag').fill('beta')
  await press(topDialog(page), 'Check')
  await press(page, 'Publish')
  await shows(/1 flag.*beta/)
  const get = (await page.locator('main .same code').textContent()) ?? ''
  assert.match(await cluster.run(...get.replaceAll("'", '').split(' ').slice(1)), /"beta"/)
  assert.doesNotMatch(await cluster.run('flags', 'ls'), /app/)
})

test('long lists have pages and filters', async () => {
  const flag = { state: 'ENABLED', variants: { on: true }, defaultVariant: 'on' }
  const flags = Object.fromEntries(Array.from({ length: 1000 }, (_, at) => [`flag-${1000 + at}`, flag]))
  await cluster.run('flags', 'set', 'large', file('large.json', JSON.stringify({ flags })))
  await open('flags?set=large')
  assert.equal(await page.getByRole('switch').count(), 100)
  await page.getByLabel('Part of the name').fill('1999')
  await press(page, 'Filter')
  await shows(/1 flag.*flag-1999/)

  await cluster.run('part', 'create', 'large', '--partitions', '10000')
  await open('partitions?group=large')
  await page.getByRole('link', { name: 'Next page' }).click()
  await page.locator('.cells').getByText('1999', { exact: true }).waitFor()
  await open('overview')
  await shows(/The group large has 10,000 partitions without an owner/)
})

test('a missing permission is named, and a token helps', async () => {
  const created = await cluster.run('token', 'create', 'reader', '--grant', 'read:/shop', '-o', 'json')
  await cluster.run('access', 'mode', 'granted')
  await open('data?path=/shop')
  await shows(/Not permitted.*quorate access grant .* read \/shop/)

  await logIn(page, 'qt_wrong')
  await topDialog(page).getByText("isn't known here").waitFor()
  await press(topDialog(page), 'Cancel')
  await logIn(page, JSON.parse(created).secret)
  await page.getByRole('link', { name: 'config' }).waitFor()
  await page.locator('#identity', { hasText: 'token:reader' }).waitFor()

  await cluster.run('access', 'mode', 'open')
  await logIn(page, '')
  await open('access?view=audit')
  await shows(/NoAuth/)
  assert.deepEqual(complaints, [])
})

test('the data of a node that has stopped are grey, with their age and the way to other nodes', async () => {
  await open('cluster')
  await shows(/all 3 nodes answer/)
  cluster.kill(1)
  await shows(/The data below are \d+ s old/)
  assert.equal(await page.locator('.stale .health').count(), 1)
  assert.match(await page.locator('.stale').evaluate((stale) => getComputedStyle(stale).filter), /grayscale/)

  await page.locator('.problem .links a').first().click()
  await page.getByRole('link', { name: 'Overview' }).click()
  await shows(/Critical.*does not answer/)
})
