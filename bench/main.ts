/**
 * `npm run bench -- <name>` runs the named benchmark and exits with its exit code. Further arguments are passed to the
 * benchmark, and `--help` lists the available options.
 */

interface Bench {
  run(args: readonly string[]): Promise<number>
}

const BENCHES: Readonly<Record<string, () => Promise<Bench>>> = {
  advise: () => import('./advise.ts'),
  costs: () => import('./costs.ts'),
  engine: () => import('./engine.ts'),
  failover: () => import('./failover.ts'),
  full: () => import('./full.ts'),
  'full-cache': () => import('./full-cache.ts'),
  'get-or-set': () => import('./get-or-set.ts'),
  'hit-ratio': () => import('./hit-ratio.ts'),
  idle: () => import('./idle.ts'),
  instructions: () => import('./instructions.ts'),
  invalidator: () => import('./invalidator.ts'),
  latency: () => import('./latency.ts'),
  'like-for-like': () => import('./like-for-like.ts'),
  misses: () => import('./misses.ts'),
  'near-cache': () => import('./near-cache.ts'),
  network: () => import('./network.ts'),
  overhead: () => import('./overhead.ts'),
  pages: () => import('./pages.ts'),
  peers: () => import('./peers.ts'),
  proxy: () => import('./proxy.ts'),
  rebalance: () => import('./rebalance.ts'),
  relay: () => import('./relay.ts'),
  restart: () => import('./restart.ts'),
  scale: () => import('./scale.ts'),
  shop: () => import('./shop.ts'),
  sites: () => import('./sites.ts'),
  snapshot: () => import('./snapshot.ts'),
  stores: () => import('./stores.ts'),
  tags: () => import('./tags.ts'),
  update: () => import('./update.ts'),
  warming: () => import('./warming.ts'),
}

const [name = '', ...args] = process.argv.slice(2)
const load = BENCHES[name]
if (load === undefined) {
  console.error(`npm run bench -- ${Object.keys(BENCHES).join(' | ')}   (--help for the options of each)`)
  process.exitCode = 2
} else {
  process.exitCode = await (await load()).run(args)
}
