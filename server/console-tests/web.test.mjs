// Tests `quorate/web` and the example `notes` in a browser, against a real cluster.
//
// Not here: the protocol and the rules of merging, which are tested in Rust, and the example's
// other faces (`notes.test.mjs`).
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { addNote, serveFiles } from './example.mjs'
import { eventually, startBrowser, startCluster } from './setup.mjs'

const files = await serveFiles()

/** @type {Awaited<ReturnType<typeof startCluster>>} */
let cluster
/** @type {Awaited<ReturnType<typeof startBrowser>>} */
let browser

before(async () => {
  cluster = await startCluster(3)
  browser = await startBrowser()
})

after(async () => {
  await browser?.stop()
  await cluster?.stop()
  files.stop()
})

const openTab = () => files.openTab(browser.context, cluster.urls)

test('flags are evaluated by a node, and are kept for a start without it', async () => {
  const flag = { state: 'ENABLED', variants: { on: true }, defaultVariant: 'on' }
  await cluster.run('create', '/flags', '')
  await cluster.run('create', '/flags/app', JSON.stringify({ flags: { search: flag } }))

  const page = await openTab()
  const seen = await page.evaluate(async (urls) => {
    const module = '/sdk-node/web/lib/index.mjs'
    const client = (await import(module)).connect(urls)
    const live = await client.flags('app')
    while (!live.get('search', false)) await live.refresh()
    await live.refresh()
    client.pause()
    const cached = await client.flags('app')
    return [cached.status.source, cached.get('search', false), cached.get('search', 'no text')]
  }, cluster.urls)
  assert.deepEqual(seen, ['cache', true, 'no text'])
  await page.close()
})

test('two tabs edit offline, and all agree after the loss of the leader', async () => {
  const first = await openTab()
  const second = await openTab()
  await first.getByText('Online').waitFor()

  await browser.context.setOffline(true)
  await addNote(first, 'Buy milk')
  await second.getByText('Buy milk').waitFor()
  await addNote(second, 'Call Ann')
  await first.getByText('Offline, 2 to send').waitFor()
  await second.close()
  await cluster.run('settings', 'set', 'notes', 'ann', 'theme', 'dark')

  await cluster.killLeader()
  await browser.context.setOffline(false)
  await first.getByText('Online, 0 to send').waitFor()
  await first.locator('html.dark').waitFor()
  await eventually(async () => {
    const { settings } = JSON.parse(await cluster.run('settings', 'export', 'notes', 'ann'))
    assert.deepEqual(settings, { notes: ['Buy milk', 'Call Ann'], theme: 'dark' })
  })

  await cluster.run('settings', 'erase', 'notes', 'ann')
  await first.getByText('Buy milk').waitFor({ state: 'detached' })
})
