/**
 * Selects which tests run, and whether their workloads have the small ("quick") or the full size. RINGCACHE_TESTS has
 * one of these values:
 *
 * - `fast`: the tests that are fast enough for a developer to wait for. This is `npm test`.
 * - `slow`: the files that `npm test` skips and the core part of `.ci/run` runs.
 * - `quick`: the fast and the slow files, so that `npm test -- FILE` finds any of them. `fast`, `slow` and `quick` all
 *   use the quick size.
 * - `full`: all tests, in their full size. This is `npm run test:full`.
 */

export const selection: string = process.env['RINGCACHE_TESTS'] ?? 'quick'
if (!['fast', 'slow', 'quick', 'full'].includes(selection))
  throw new Error(`RINGCACHE_TESTS is ${selection}; give fast, slow, quick or full`)

/** Whether this is a full test run. Use `it.runIf(isFull)` to skip a test in all other runs. */
export const isFull: boolean = selection === 'full'

export function sized<T>(quick: T, full: T): T {
  return isFull ? full : quick
}

/**
 * The integration tests that are also part of a quick run, as paths relative to the folder `test`. The other
 * integration tests and the contract tests are only part of a full run.
 */
export const QUICK_FILES: readonly string[] = [
  'integration/disks/cluster-backup.test.ts',
  'integration/commands/key-commands.test.ts',
  'integration/nodes/kill.test.ts',
  'integration/security/tls.test.ts',
]

/** The unit tests and simulations that are only part of a full test run. */
export const FULL_ONLY_FILES: readonly string[] = [
  // This test mounts a disk.
  'unit/adapters/level/level-reopening.test.ts',
  // These tests run long random workloads.
  'simulation/failover/hangs.test.ts',
  'simulation/admin/region-advice.test.ts',
  // These tests cover the development tools of this repository.
  'simulation/rules/mutations.test.ts',
  'unit/repository/layers.test.ts',
  'unit/repository/lint.test.ts',
  'unit/repository/prepare.test.ts',
]

const testsIn = (folder: string, names: string): string[] =>
  names.split(/\s+/).map((name) => `${folder}/${name}.test.ts`)

/** The simulations and integration tests that `npm test` runs. The others are slow. */
export const FAST_FILES: readonly string[] = [
  'integration/nodes/kill.test.ts',
  ...testsIn(
    'simulation',
    'security/access guarantees/guarantees membership/membership guarantees/random-runs model/model',
  ),
]

/** The unit, cluster and acceptance tests that `npm test` leaves out, because each takes seconds or starts processes. */
export const SLOW_FILES: readonly string[] = [
  ...testsIn(
    'unit',
    `adapters/process-memory adapters/v8-tuning backup/backup-run cli/cert cli/help engine/index-building.property
    engine/tag-index fuzz/parsers repository/docs integrations/kafka-trail features/inspection/hit-curves snapshot/snapshot-crash
    admin/wrong-arguments admin/export/entry-line backup/restore-run client/codecs/plain-writer client/codecs/value-codec
    engine/table-memory topology/partition-count
    engine/invalidation-stamps.property replication/backlog.property replication/range-stages topology/apply-jobs.property
    adapters/pem adapters/tls-port adapters/jwt/jwt-verifier client/codecs/shapes engine/policies.property
    security/access.property security/audit-log snapshot/snapshot.property topology/apply-change.property
    node/piecewise-reply backup/part-writer cli/shown-text client/codecs/lz4-block
    adapters/grpc/direct-flow.property kernel/connection-budget.property`,
  ),
  ...testsIn(
    'cluster',
    `admin/export/export-import client/many-keys client/memory client/own-process client/stores/rejected-rows
    client/stores/tables client/stores/write-behind repository/guide integrations/next integrations/next-build proxy/embedded
    replication/learners.simulated server/hostile-clients server/hostile-client-frames testing/test-cluster warming/across-sites
    client/direct-reads-of-members client/loading/get-or-set client/tags/invalidation
    client/messages/messages client/stores/methods
    client/list-order client/wrong-arguments client/setup-arguments client/argument-mistakes
    client/stores/write-through integrations/unstorage integrations/wrong-arguments
    integrations/alike integrations/session-stores.property client/counting
    proxy/argument-budget proxy/conflicts proxy/hash-reads proxy/rename
    proxy/server replication/log-receiver server/operation-ids server/topology-push server/upload-drop warming/warm
    client/entry client/connect client/tracing client/client-metrics client/loading/get-or-set.property
    client/stores/read-through
    integrations/keyv node/roles node/hostile-peer-frames node/dashboard replication/sets.simulated
    client/large-values client/update client/update-order client/update-turns
    node/watch-streams client/formats/schemas integrations/session-interleavings`,
  ),
  ...testsIn('acceptance', 'security jobs monitoring replication-lag'),
]
