// Serves the web face of `examples/notes` to the tests' browser, and uses its page.
import { once } from 'node:events'
import { readFile } from 'node:fs/promises'
import { createServer } from 'node:http'
import path from 'node:path'
import { fileURLToPath } from 'node:url'

export const root = fileURLToPath(new URL('../..', import.meta.url))

/** Serves the files of the repository on a free port. */
export async function serveFiles() {
  const files = createServer(async (request, response) => {
    const name = new URL(request.url ?? '', 'http://localhost').pathname
    response.setHeader('content-type', name.endsWith('.mjs') ? 'text/javascript' : 'text/html')
    response.end(await readFile(path.join(root, name)).catch(() => ''))
  })
  await once(files.listen(0, '127.0.0.1'), 'listening')
  const { port } = /** @type {import('node:net').AddressInfo} */ (files.address())

  /**
   * @param {import('playwright-core').BrowserContext} context
   * @param {string[]} urls
   */
  const openTab = async (context, urls) => {
    const page = await context.newPage()
    await page.goto(`http://127.0.0.1:${port}/examples/notes/web/index.html?cluster=${urls}`)
    await page.getByText('to send').waitFor()
    return page
  }
  return { openTab, stop: () => files.close() }
}

/**
 * @param {import('playwright-core').Page} page
 * @param {string} text
 */
export async function addNote(page, text) {
  await page.getByLabel('New note').fill(text)
  await page.getByRole('button', { name: 'Add' }).click()
}
