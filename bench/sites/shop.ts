/** How long the shop of one site shows a price that was changed in the other. */

import { setTimeout as sleep } from 'node:timers/promises'
import { nowMs } from '../../scripts/harness/monotonic.ts'
import { startTwoShops, type TwoShops } from '../../scripts/harness/sites/two-shops.ts'
import { otherSite } from '../../scripts/harness/sites/two-sites.ts'
import { quantile } from '../../scripts/harness/statistics.ts'
import { LAG_MARGIN_MS, type Run, spread } from './run.ts'

const WARM_UP_CHANGES = 4
const CHANGES = 100
const POLL_MS = 5
const WAIT_MS_MAX = 30_000

export async function shop(run: Run): Promise<void> {
  const { firstPort, delayMs, nodes } = run.options
  await using shops = await startTwoShops({ firstPort, delayMs, nodes })
  const tookMs: number[] = []
  for (let product = 1; product <= WARM_UP_CHANGES + CHANGES && !tookMs.includes(Infinity); product++)
    tookMs.push(await changePrice(shops, product))
  const measured = tookMs.length > WARM_UP_CHANGES ? tookMs.slice(WARM_UP_CHANGES) : tookMs
  const limitMs = delayMs + LAG_MARGIN_MS
  run.check(
    quantile(measured, 0.99) <= limitMs && !measured.includes(Infinity),
    `a new price showed in the other site after ${spread(measured)} (target: p99 at most ${limitMs} ms)`,
  )
}

/** Only the other site has the page in its cache. Returns the time from the request until that site shows the price. */
async function changePrice(shops: TwoShops, product: number): Promise<number> {
  const writer = product % 2 === 0 ? 'eu' : 'us'
  const reader = otherSite(writer)
  const cents = (await shops.price(reader, product)) + 1
  const startMs = nowMs()
  await shops.visit(writer, `/products/${product}/price`, `cents=${cents}`)
  while ((await shops.price(reader, product)) !== cents) {
    if (nowMs() > startMs + WAIT_MS_MAX) return Infinity
    await sleep(POLL_MS)
  }
  return nowMs() - startMs
}
