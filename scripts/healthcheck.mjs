/**
 * `node scripts/healthcheck.mjs HOST:PORT` checks the health of one node, like `ringcache health`. The exit code is 0
 * if the node serves requests, 3 if the node answers but does not serve requests, and 2 if the node does not answer.
 */

import { realpathSync } from 'node:fs'
import { fileURLToPath } from 'node:url'

/**
 * Asks the node at `address` for its health status.
 * @public
 * @returns {Promise<'serving' | 'starting' | 'unreachable'>}
 */
export async function health(address, timeoutMs = 1000, service = '') {
  const { checkHealth } = await import(new URL('../dist/adapters/grpc/health-check.js', import.meta.url).href)
  const state = await checkHealth(address, timeoutMs, service)
  return state === 'not serving' ? 'starting' : state
}

if (process.argv[1] !== undefined && realpathSync(process.argv[1]) === fileURLToPath(import.meta.url)) {
  const [address] = process.argv.slice(2)
  if (address === undefined) {
    console.error('usage: node scripts/healthcheck.mjs HOST:PORT')
    process.exit(1)
  }
  const state = await health(address, 3000)
  console.log(state)
  process.exit({ serving: 0, starting: 3, unreachable: 2 }[state])
}
