/** examples/shop, started as its command starts it. */

import { launchScript, type ProcessOptions, type Recorded } from './processes.ts'

/**
 * @param database a file, or the URL of PostgreSQL
 * @param addresses the nodes. Without any, the cache is in the shop's process.
 */
export function launchShop(
  database: string,
  addresses: readonly string[] = [],
  options: ProcessOptions = {},
): Recorded {
  return launchScript(['--import', 'tsx', 'examples/shop/main.ts', ...addresses], {
    stdio: ['ignore', 'pipe', 'inherit'],
    ...options,
    env: { PORT: '0', SHOP_DATABASE: database, ...options.env },
  })
}

/** Waits until the shop listens. @throws if it ends before */
export async function urlOfShop(shop: Recorded): Promise<string> {
  return (await shop.printed(/The shop is at (\S+) /))[1] as string
}
