/** Messages between the benchmark and its driver process. */

import type { Samples } from '../../test/harness/open-loop.ts'

export type DriverKind = 'ringcache' | 'redis-cluster'

export interface DriverSettings {
  readonly kind: DriverKind
  readonly addresses: readonly string[]
  /** The ringcache checkout whose built client (in dist) is used. */
  readonly build: string
  /** The timeout of each ringcache call. Redis clients use their own defaults. */
  readonly timeoutMs: number
  readonly keys: readonly string[]
  /** The number of sets per second. The driver sends the same number of gets. */
  readonly perSecond: number
}

/** The topology as the driver's client knows it. */
export interface TopologyView {
  /** The node id of each key's primary. */
  readonly owners: readonly (string | undefined)[]
  readonly isWhole: boolean
}

export interface DriverMethods {
  connect: { params: DriverSettings; result: null }
  /** Fills the cluster with the given number of entries, in addition to the measured keys. */
  fill: { params: number; result: null }
  run: { params: null; result: null }
  view: { params: null; result: TopologyView }
  /** Stops the load and returns the samples. The `group` of each sample is the index of its key. */
  stop: { params: null; result: Samples }
}
