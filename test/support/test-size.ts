/**
 * How much the tests try. `npm test` is the quick proof of every feature. `npm run test:full` (RINGCACHE_TESTS=full) runs all tests, in
 * their full size.
 */

import { readdirSync } from 'node:fs'

const asked = process.env['RINGCACHE_TESTS'] ?? 'quick'
if (asked !== 'quick' && asked !== 'full') throw new Error(`RINGCACHE_TESTS is ${asked}; give quick or full`)

/** `it.runIf(isFull)` leaves one test to the full size. */
export const isFull: boolean = asked === 'full'

export function sized<T>(quick: T, full: T): T {
  return isFull ? full : quick
}

/** Files that `npm test` does not load, relative to the folder `test`. */
export const FULL_ONLY_FILES: readonly string[] = [
  // They need root, or mount a disk.
  'integration/full-disk-voter.test.ts',
  'integration/snapshot-full-disk.test.ts',
  'unit/adapters/level/level-reopening.test.ts',
  // Real processes under faults. Unit tests and simulations show the same on virtual time.
  'integration/backup-kills.test.ts',
  'integration/flood.test.ts',
  'integration/get-or-set.test.ts',
  'integration/gossip.test.ts',
  'integration/hang.test.ts',
  'integration/locks.test.ts',
  'integration/log-faults.test.ts',
  'integration/outage.test.ts',
  'integration/rate-limit.test.ts',
  '../bench/test/integration/restart-bytes.test.ts',
  'integration/rolling-restart.test.ts',
  'integration/snapshot-faults.test.ts',
  'integration/snapshot-kills.test.ts',
  // Operators' drills under the running shop.
  ...readdirSync(new URL('../integration', import.meta.url))
    .filter((file) => file.startsWith('drill-'))
    .map((file) => `integration/${file}`),
  // They build an earlier release.
  'integration/change-over.test.ts',
  'integration/upgrade.test.ts',
  // They test the tools of this repository.
  'integration/chaos.test.ts',
  'simulation/mutations.test.ts',
  'unit/house/layers.test.ts',
  'unit/house/lint.test.ts',
  'unit/house/prepare.test.ts',
]
