/** The settings that all runs of the shop benchmark share. Times are measured from the end of the warm-up. */

import { type Catalogue, catalogueFor } from './catalogue.ts'
import type { ShopBenchOptions } from './options.ts'

export interface Plan {
  readonly catalogue: Catalogue
  readonly customers: number
  readonly memoryBytes: number
  /** The folder for databases, configuration files and logs. */
  readonly folder: string
  readonly shopPorts: readonly number[]
  readonly nodePorts: readonly number[]
  readonly redisPorts: readonly number[]
  /**
   * The length of each run on BentoCache. The ringcache run is longer, so only its first `comparedMs` are used in the
   * comparison.
   */
  readonly comparedMs: number
  readonly killMs: number
  readonly restartMs: number
  readonly joinMs: number
  readonly endMs: number
}

export const PORT_COUNT = 12

export function planOf(
  { durationMs, memoryBytes, traceFile, firstPort }: ShopBenchOptions,
  folder: string,
): Plan {
  const ports = (offset: number, length: number): number[] =>
    Array.from({ length }, (_, at) => firstPort + offset + at)
  return {
    catalogue: catalogueFor(memoryBytes, traceFile),
    customers: 2500,
    memoryBytes,
    folder,
    nodePorts: ports(0, 4),
    shopPorts: ports(4, 2),
    redisPorts: ports(6, 6),
    comparedMs: Math.min(120_000, 0.25 * durationMs),
    killMs: 0.3 * durationMs,
    restartMs: 0.35 * durationMs,
    joinMs: 0.6 * durationMs,
    endMs: durationMs,
  }
}
