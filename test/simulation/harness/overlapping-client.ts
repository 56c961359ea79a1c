/**
 * Creates a simulation client that makes concurrent calls on the same key (see
 * test/support/workloads/overlapping-calls.ts).
 *
 * The values have 8 bytes to 1.1 MB, and some calls time out or are aborted. The results must fit the order of the
 * calls.
 */

import type { ConnectOptions } from '../../../src/client/options/client-options.ts'
import { SeededRandom } from '../../../src/kernel/random.ts'
import type { TestCluster } from '../../../src/testing/test-cluster.ts'
import { OverlappingCalls } from '../../support/workloads/overlapping-calls.ts'
import { partitionOfKey } from './partition-history.ts'
import type { RunLog } from './run-log.ts'
import { ORDERED, regionsOf, type Scenario } from './scenario.ts'
import type { TopologyWatch } from './topology-watch.ts'

/**
 * Value sizes that cover each way of sending a value, in this order:
 *
 * - inside a frame
 * - in a pooled buffer
 * - as an upload
 * - as a medium or a large value, depending on the run's limits
 * - as a large value in every run
 */
const SIZES = [8, 5000, 40_000, 110_000, 1_100_000]

export const OVERLAPPING = 'overlapping'

/** Connects the client that makes overlapping calls. In half of the runs, the client has a near cache. */
export async function overlappingClient(
  cluster: TestCluster,
  scenario: Scenario,
  { watch, log }: { readonly watch: TopologyWatch; readonly log: RunLog },
  addresses: ConnectOptions | undefined,
): Promise<OverlappingCalls> {
  const { seed, timeoutMs, partitions, memoryLimitsBytes } = scenario
  const name = OVERLAPPING
  const host = cluster.clientHost(name)
  const regionId = regionsOf(scenario).length - 1
  const options = { region: ORDERED, timeout: timeoutMs, connectTimeout: 20_000, nearCache: seed % 8 < 4 }
  return new OverlappingCalls({
    name,
    cache: await cluster.connect({ ...options, ...addresses, compression: false }, name),
    random: new SeededRandom(seed ^ 0x0bde_5000),
    // Use only the smaller sizes in a run with full memory, whose nodes have just a few mebibytes each.
    sizes: memoryLimitsBytes.length > 0 ? SIZES.slice(0, 3) : SIZES,
    sleep: (ms) => new Promise((resolve) => host.after(ms, resolve)),
    violation: (key, what) => {
      if (!watch.recovered.has(partitionOfKey(key, partitions, regionId))) log.violation(`${name}: ${what}`)
    },
  })
}
