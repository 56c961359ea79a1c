/**
 * `npm run screenshot -- [SECONDS]` runs the example shop for SECONDS (default 90), and then takes the README's
 * screenshot of the dashboard.
 */

import { writeFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { startBrowser } from '../test/harness/dashboard/browser.ts'
import { startBusyShop } from '../test/harness/dashboard/busy-shop.ts'

const FILE = new URL('../docs/dashboard.webp', import.meta.url)
const FIRST_PORT = 21_670
/** The size of the screenshot is limited, because the file is shipped in the package. */
const BYTES_MAX = 120_000

await using shop = await startBusyShop(FIRST_PORT)
await using browser = await startBrowser()
await sleep(Number(process.argv[2] ?? 90) * 1000)
const page = await browser.newPage({ viewport: { width: 1440, height: 820 } })
await page.goto(shop.dashboards[0] ?? '')
await page.getByText('The cluster is healthy').waitFor({ timeout: 120_000 })
await page.locator('.u-legend', { hasText: 'pages' }).first().waitFor()
const session = await page.context().newCDPSession(page)
const picture = Buffer.from(
  (await session.send('Page.captureScreenshot', { format: 'webp', quality: 90 })).data,
  'base64',
)
if (picture.length > BYTES_MAX)
  throw new Error(`the picture has ${picture.length} bytes; at most ${BYTES_MAX} are allowed`)
writeFileSync(FILE, picture)
console.log(`${FILE.pathname}: ${picture.length} bytes`)
