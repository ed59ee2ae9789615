// Opens screens of the console for the tests, and collects what no page may do.

/** @typedef {import('playwright-core').Page} Page */

/** Errors of scripts, broken security policies, and requests to other hosts. @type {string[]} */
export const complaints = []

/**
 * Opens a tab for a console.
 * @param {import('playwright-core').BrowserContext} context
 * @param {string} url The root of the node.
 */
export async function newTab(context, url) {
  const page = await context.newPage()
  page.on('console', (message) => {
    // A refusal is an answer like any other, and the tests look at what the page makes of it.
    const isRefusal = message.text().startsWith('Failed to load resource') && message.location().url.includes('/v1/')
    if (message.type() === 'error' && !isRefusal) complaints.push(`${page.url()}: ${message.text()}`)
  })
  page.on('pageerror', (error) => complaints.push(`${page.url()}: ${error}`))
  page.on('request', (request) => {
    if (!request.url().startsWith(url)) complaints.push(`${page.url()} requests ${request.url()}`)
  })

  /** Opens a screen, and waits until it has its data. @param {string} screen */
  const open = async (screen) => {
    await page.goto(`${url}/console/${screen}`)
    await page.locator('main:not([aria-busy]) h1').waitFor()
  }
  return { page, open }
}

/**
 * @param {Page | import('playwright-core').Locator} place
 * @param {string | RegExp} name
 */
export const press = (place, name) => place.getByRole('button', { name, exact: true }).first().click()

/** The dialog that is on top. @param {Page} page */
export const topDialog = (page) => page.getByRole('dialog').last()

/** @param {Page} page @param {string} secret */
export async function logIn(page, secret) {
  await page.locator('#identity').click()
  await topDialog(page).getByLabel('Token').fill(secret)
  await press(topDialog(page), 'Log in')
}
