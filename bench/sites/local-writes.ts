/**
 * Measures how much cross-site replication slows down local writes, both in a region that is replicated to the other
 * site and in a region that is not.
 */

import type { Cache } from '../../src/client/cache.ts'
import { connect } from '../../src/client/connect.ts'
import { nowMs } from '../../test/harness/monotonic.ts'
import { startNodeProcesses } from '../../test/harness/node-processes.ts'
import { median, quantile } from '../../test/harness/statistics.ts'
import { CONFIG, formatPercentiles, type Run, throughput, VALUE, whole } from './run.ts'

const WRITE_MS = 2_000
const SLOW_DELAY_MS = 1_000
const TURNS = 30
const TURN_MS = 300
/**
 * The lowest acceptable ratio of the measured write throughput to the reference throughput. The limit leaves a margin,
 * because even two clusters of the same build differ by several percent.
 */
const RATIO_MIN = 0.9

export async function localWrites(run: Run): Promise<void> {
  const { delayMs, firstPort, nodes, build } = run.options
  await using sites = await run.startSites()
  await sites.synchronize()
  const linked = sites.eu.cache
  const plain = linked.region('plain')

  {
    await using lone = await startNodeProcesses(firstPort + 20, nodes, CONFIG, build ? { build } : {})
    await using reference = await connect({ nodes: lone.addresses, region: 'plain', timeout: '30s' })
    const { rate, ratio } = await inTurns(plain, reference)
    run.check(
      ratio >= RATIO_MIN,
      `a region without sites takes ${whole(rate)} sets/s beside a linked one, ${ratio.toFixed(2)} × as many as in a ` +
        `cluster ${build ? `of ${build}` : 'without sites'} (target: at least ${RATIO_MIN})`,
    )
  }

  await latencies(linked)
  run.say(`a set without sites: ${formatPercentiles(await latencies(plain), 2)}`)
  const states = {
    up: () => {},
    [`slow (${SLOW_DELAY_MS} ms)`]: () => sites.delay(SLOW_DELAY_MS),
    cut: () => sites.setCut(true),
  }
  for (const [state, enter] of Object.entries(states)) {
    enter()
    const tookMs = await latencies(linked)
    run.check(
      quantile(tookMs, 0.99) < delayMs / 2,
      `a set with the link ${state}: ${formatPercentiles(tookMs, 2)} (target: p99 below half the delay)`,
    )
  }
}

/** Makes sequential `set` calls for `WRITE_MS`, and returns the latency of each call. */
async function latencies(cache: Cache): Promise<number[]> {
  const tookMs: number[] = []
  for (const endMs = nowMs() + WRITE_MS; nowMs() < endMs;) {
    const startMs = nowMs()
    await cache.set(`key:${tookMs.length}`, VALUE)
    tookMs.push(nowMs() - startMs)
  }
  return tookMs
}

/**
 * Returns the median throughput of `measured`, and its median ratio to `reference`. The caches run in alternating short
 * time slices, so that other load on the machine affects them equally.
 */
async function inTurns(measured: Cache, reference: Cache): Promise<{ rate: number; ratio: number }> {
  for (const cache of [measured, reference]) await throughput(cache, 2_000)
  const rates: number[] = []
  const ratios: number[] = []
  for (let turn = 0; turn < TURNS; turn++) {
    const rate = await throughput(measured, TURN_MS)
    rates.push(rate)
    ratios.push(rate / (await throughput(reference, TURN_MS)))
  }
  return { rate: median(rates), ratio: median(ratios) }
}
