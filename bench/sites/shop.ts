/** Measures how long the shop in one site keeps showing the old price after a change in the other site. */

import { setTimeout as sleep } from 'node:timers/promises'
import { nowMs } from '../../test/harness/monotonic.ts'
import { startTwoShops, type TwoShops } from '../../test/harness/sites/two-shops.ts'
import { otherSite } from '../../test/harness/sites/two-sites.ts'
import { quantile } from '../../test/harness/statistics.ts'
import { formatPercentiles, LAG_MARGIN_MS, type Run } from './run.ts'

const WARM_UP_CHANGES = 4
const CHANGES = 50
const POLL_MS = 5
const WAIT_MS_MAX = 30_000

export async function shop(run: Run): Promise<void> {
  const { firstPort, delayMs, nodes } = run.options
  await using shops = await startTwoShops({ firstPort, delayMs, nodes })
  const limitMs = delayMs + LAG_MARGIN_MS
  let product = 0
  while (product < WARM_UP_CHANGES) await changePrice(shops, ++product, true)
  for (const isInBoth of [true, false]) {
    const tookMs: number[] = []
    while (tookMs.length < CHANGES && !tookMs.includes(Infinity))
      tookMs.push(await changePrice(shops, ++product, isInBoth))
    run.check(
      quantile(tookMs, 0.99) <= limitMs,
      `a page that ${isInBoth ? 'both sites had' : 'only the other site had'} showed its new price there after ` +
        `${formatPercentiles(tookMs)} (target: p99 at most ${limitMs} ms)`,
    )
  }
}

/** Changes a price in one site, and returns the time from that request until the other site shows the new price. */
async function changePrice(shops: TwoShops, product: number, isInBoth: boolean): Promise<number> {
  const writer = product % 2 === 0 ? 'eu' : 'us'
  const reader = otherSite(writer)
  const cents = (await shops.price(reader, product)) + 1
  if (isInBoth) await shops.price(writer, product)
  const startMs = nowMs()
  await shops.visit(writer, `/products/${product}/price`, `cents=${cents}`)
  while ((await shops.price(reader, product)) !== cents) {
    if (nowMs() > startMs + WAIT_MS_MAX) return Infinity
    await sleep(POLL_MS)
  }
  return nowMs() - startMs
}
