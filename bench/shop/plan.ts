/** What all runs of the shop share, and their times from the end of the warm-up. */

import { type Catalogue, catalogueFor } from './catalogue.ts'
import type { ShopBenchOptions } from './options.ts'

export interface Plan {
  readonly catalogue: Catalogue
  readonly customers: number
  readonly memoryBytes: number
  /** For databases, configurations and logs. */
  readonly folder: string
  readonly shopPorts: readonly number[]
  readonly nodePorts: readonly number[]
  readonly redisPorts: readonly number[]
  /** The whole run of a peer, and the part of that of ringcache which is compared with it. */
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
