/**
 * Which tests run, and how much they try. RINGCACHE_TESTS chooses:
 *
 * - `fast`: what a developer waits for. This is `npm test`.
 * - `slow`: the files that `npm test` leaves to the core of `.ci/run`.
 * - `quick`: both together, so that `npm test -- FILE` finds any of them. All three have the quick size.
 * - `full`: all tests, in their full size. This is `npm run test:full`.
 */

export const selection: string = process.env['RINGCACHE_TESTS'] ?? 'quick'
if (!['fast', 'slow', 'quick', 'full'].includes(selection))
  throw new Error(`RINGCACHE_TESTS is ${selection}; give fast, slow, quick or full`)

/** `it.runIf(isFull)` leaves one test to the full size. */
export const isFull: boolean = selection === 'full'

export function sized<T>(quick: T, full: T): T {
  return isFull ? full : quick
}

/** The integration tests that have a quick size, relative to the folder `test`. The others, and contract tests, run in full size only. */
export const QUICK_FILES: readonly string[] = [
  'integration/cluster-backup.test.ts',
  'integration/key-commands.test.ts',
  'integration/kill.test.ts',
  'integration/tls.test.ts',
]

/** The unit tests and simulations that run in full size only. */
export const FULL_ONLY_FILES: readonly string[] = [
  // It mounts a disk.
  'unit/adapters/level/level-reopening.test.ts',
  // They run long random workloads.
  'simulation/hangs.test.ts',
  'simulation/region-advice.test.ts',
  // They test the tools of this repository.
  'simulation/mutations.test.ts',
  'unit/house/layers.test.ts',
  'unit/house/lint.test.ts',
  'unit/house/prepare.test.ts',
]

const testsIn = (folder: string, names: string): string[] =>
  names.split(/\s+/).map((name) => `${folder}/${name}.test.ts`)

/** The simulations and integration tests that `npm test` runs. The others are slow. */
export const FAST_FILES: readonly string[] = [
  'integration/kill.test.ts',
  ...testsIn(
    'simulation',
    'access call-order.property client guarantees membership random-runs redis-proxy-entries sites/imports tags',
  ),
  'simulation/steady/planned.test.ts',
]

/** The unit and cluster tests that `npm test` leaves out, because each takes seconds or starts processes. */
export const SLOW_FILES: readonly string[] = [
  ...testsIn(
    'unit',
    `adapters/process-memory adapters/v8-tuning backup/backup-run cli/cert cli/help engine/index-building.property
    engine/tag-index fuzz/parsers house/docs integrations/kafka-trail replication/hit-curves snapshot/snapshot-crash
    admin/wrong-arguments admin/export/entry-line backup/restore-run client/codecs/plain-writer client/codecs/value-codec
    engine/invalidation-stamps.property replication/backlog.property replication/range-stages topology/apply-jobs.property`,
  ),
  ...testsIn(
    'cluster',
    `admin/export/export-import client/many-keys client/memory client/own-process client/stores/rejected-rows
    client/stores/tables client/stores/write-behind house/guide integrations/next integrations/next-build proxy/embedded
    replication/learners.simulated server/hostile-clients server/hostile-client-frames testing/test-cluster warming/across-sites
    client/direct-reads-of-members client/get-or-set client/invalidation client/messages client/stores/methods
    client/list-order client/wrong-arguments
    proxy/hash-reads proxy/rename
    proxy/server replication/log-receiver server/operation-ids server/topology-push server/upload-drop warming/warm`,
  ),
]
