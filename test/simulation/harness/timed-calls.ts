/**
 * Helpers for tests of how long calls wait: a cluster with a known round-trip time, and calls that arrive at a steady
 * rate.
 */

import type { Cache } from '../../../src/client/cache.ts'
import type { ConnectOptions } from '../../../src/client/options/client-options.ts'
import type { CacheError } from '../../../src/kernel/errors.ts'
import type { TestClusterOptions } from '../../../src/testing/test-cluster.ts'
import { ScriptedCluster } from './scripted-cluster.ts'

/** The round-trip time of a write: from the client to the primary, on to a follower, and back. */
export const ROUND_TRIP_MS = 20

export interface TimedCall<T = unknown> {
  readonly ms: number
  readonly value?: T
  readonly error?: CacheError
}

export interface TimedCluster {
  readonly cluster: ScriptedCluster
  readonly cache: Cache
  connect(host: string): Promise<Cache>
  timed<T>(call: Promise<T>): Promise<TimedCall<T>>
  /** Makes a call every `everyMs`, whether or not the earlier ones have ended. */
  steadily<T>(
    count: number,
    everyMs: number,
    call: (i: number) => Promise<T>,
  ): Promise<{ ends: TimedCall<T>[]; errors: CacheError[]; slowestMs: number }>
}

export async function timedCluster(
  options: TestClusterOptions = {},
  client: ConnectOptions = {},
): Promise<TimedCluster> {
  const oneWayMs = ROUND_TRIP_MS / 4
  const cluster = await ScriptedCluster.start({
    network: {
      slowShare: 0,
      latencyMinMs: oneWayMs,
      latencyMaxMs: oneWayMs,
      bufferBytes: 4e6,
      receiveBytes: 4e6,
    },
    ...options,
  })
  const connect = async (host: string): Promise<Cache> => {
    const cache = await cluster.connect({ compression: false, ...client }, host)
    await cluster.run(cache.keys())
    return cache
  }
  const timed = <T>(call: Promise<T>): Promise<TimedCall<T>> => {
    const startMs = cluster.time.monotonicMs()
    const ms = () => cluster.time.monotonicMs() - startMs
    return call.then(
      (value) => ({ ms: ms(), value }),
      (error) => ({ ms: ms(), error }),
    )
  }
  const steadily = async <T>(count: number, everyMs: number, call: (i: number) => Promise<T>) => {
    const calls: Promise<TimedCall<T>>[] = []
    for (let i = 0; i < count; i++) {
      calls.push(timed(call(i)))
      await cluster.time.advance(everyMs)
    }
    const ends = await cluster.run(Promise.all(calls))
    const errors = ends.flatMap(({ error }) => error ?? [])
    return { ends, errors, slowestMs: Math.max(...ends.map(({ ms }) => ms)) }
  }
  return { cluster, cache: await connect('client'), connect, timed, steadily }
}
