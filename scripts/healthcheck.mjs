/**
 * `node scripts/healthcheck.mjs HOST:PORT` checks the health of one node, like `ringcache health`. The exit code is 0
 * if the node serves requests, 3 if the node answers but does not serve requests, and 2 if the node does not answer.
 * The script is JavaScript, because loading the type stripper would cost memory in the container at each check.
 */

const { checkHealth } = await import(new URL('../dist/adapters/grpc/health-check.js', import.meta.url).href)
const [address] = process.argv.slice(2)
if (address === undefined) {
  console.error('usage: node scripts/healthcheck.mjs HOST:PORT')
  process.exit(1)
}
const state = await checkHealth(address, 3000)
console.log(state === 'not serving' ? 'starting' : state)
process.exit({ serving: 0, 'not serving': 3, unreachable: 2 }[state])
