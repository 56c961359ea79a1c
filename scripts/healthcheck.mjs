/**
 * `node scripts/healthcheck.mjs HOST:PORT` checks one node as `ringcache health` does. It exits with 0 when the node
 * serves, 3 when it answers but does not serve, and 2 when it does not answer.
 */

const [address] = process.argv.slice(2)
if (address === undefined) {
  console.error('usage: node scripts/healthcheck.mjs HOST:PORT')
  process.exit(1)
}
const { checkHealth } = await import(new URL('../dist/adapters/grpc/health-check.js', import.meta.url).href)
const health = await checkHealth(address, 3000)
console.log(health === 'not serving' ? 'starting' : health)
process.exit({ serving: 0, 'not serving': 3, unreachable: 2 }[health])
