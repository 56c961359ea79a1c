/** Counts how well nodes find hot keys, and how many reads `nearCache: 'hot'` takes off a primary. */

import { mitigate, topKeysFound } from '../test/harness/hot-keys.ts'

export async function run(args: readonly string[]): Promise<number> {
  if (args.length > 0) {
    console.log('npm run bench -- hot-keys   (no options; it runs on virtual time)')
    return args[0] === '--help' ? 0 : 2
  }
  for (const seed of [1, 2, 3])
    console.log(`Zipf 0.99, seed ${seed}: ${await topKeysFound(1_000_000, 20_000, seed)} of the top 20 found`)
  for (const coherent of [false, true]) {
    for (const method of ['get', 'getOrSet'] as const) {
      const { reads, removed } = await mitigate({ seconds: 10, coherent, method })
      const region = coherent ? 'coherent' : 'ordinary'
      console.log(`${method}, ${region} region: ${(100 * removed).toFixed(1)} % of ${reads} reads removed`)
    }
  }
  return 0
}
