/** Starts examples/shop as a child process, in the same way as `npm run shop`. */

import { launchScript, type ProcessOptions, type Recorded } from './processes.ts'

/**
 * @param database the path of a database file, or a PostgreSQL URL
 * @param addresses the addresses of the cache nodes. If the list is empty, the cache runs inside the shop's process.
 */
export function launchShop(
  database: string,
  addresses: readonly string[] = [],
  options: ProcessOptions = {},
): Recorded {
  return launchScript(['examples/shop/main.ts', ...addresses], {
    stdio: ['ignore', 'pipe', 'inherit'],
    ...options,
    env: { PORT: '0', SHOP_DATABASE: database, ...options.env },
  })
}

/**
 * Waits until the shop listens, and returns its URL.
 * @throws Error if the shop exits first
 */
export async function urlOfShop(shop: Recorded): Promise<string> {
  return (await shop.printed(/The shop is at (\S+) /))[1] as string
}
