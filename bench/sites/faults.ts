/**
 * Checks that replication between two sites recovers from a cut link, a killed synchronizer process and a killed Kafka
 * broker. During each fault, both sites set and delete the same keys.
 */

import { setTimeout as sleep } from 'node:timers/promises'
import { missingKafka, startKafka } from '../../test/harness/kafka/kafka-server.ts'
import { nowMs } from '../../test/harness/monotonic.ts'
import { Churn } from '../../test/harness/sites/churn.ts'
import { SITE_NAMES, type TwoSites } from '../../test/harness/sites/two-sites.ts'
import { measureLag } from './lag.ts'
import { formatPercentiles, type Run, whole } from './run.ts'

const MEBIBYTE = 2 ** 20
/**
 * The write load during a fault. In 60 s, each site writes three times as much data as fits into its queue of changes
 * for the other site.
 */
const LOAD = { keys: 5_000, callsPerSecond: 1_000, valueBytes: 8_192 }
/**
 * The allowed memory growth of a synchronizer, the process that replicates changes between sites. The limit adds up the
 * default `queueBytes`, 2 × 16 MiB for messages in flight, and 8 MiB for calls and their objects.
 */
const GROWTH_BYTES_MAX = 112 * MEBIBYTE
const SAMPLE_MS = 2_000
/** How long the load continues after the fault has ended, while the sites begin to catch up. */
const LOAD_AFTER_MS = 3_000
const LAG_RATE = 1_000

export async function directFaults(run: Run): Promise<void> {
  await using sites = await run.startSites()
  await sites.synchronize()
  await cutAndKill(run, sites)
  await checkRecovered(run, sites)
}

export async function kafkaFaults(run: Run): Promise<void> {
  const missing = missingKafka()
  if (missing !== undefined) return run.say(`skipped: ${missing}`)
  const broker = await startKafka({ port: run.options.firstPort + 25 })
  try {
    const topic = await broker.createTopic('ringcache', { partitions: 4 })
    await using sites = await run.startSites({ kafka: { brokers: broker.brokers, topic } })
    await sites.synchronize()
    await cutAndKill(run, sites)
    await checkUnderFault(run, sites, 'a killed broker', async () => {
      await broker.kill()
      await broker.start()
    })
    await checkRecovered(run, sites)
  } finally {
    await broker.stop()
  }
}

async function cutAndKill(run: Run, sites: TwoSites): Promise<void> {
  const { cutSeconds } = run.options
  await checkUnderFault(run, sites, `a cut of ${cutSeconds} s`, async () => {
    run.say(`the link is cut for ${cutSeconds} s`)
    sites.setCut(true)
    await sleep(1000 * cutSeconds)
    sites.setCut(false)
  })
  await checkUnderFault(run, sites, 'a killed synchronizer', async () => {
    await sites.killSynchronizer('us')
    await sites.startSynchronizer('us')
  })
}

async function checkUnderFault(
  run: Run,
  sites: TwoSites,
  name: string,
  fault: () => Promise<void>,
): Promise<void> {
  const before = await sites.counts()
  const idle = await largestMemory(sites)
  const peak = { ...idle }
  const sampler = setInterval(async () => {
    // Ignore a failed sample, because a killed synchronizer does not answer.
    const now = await largestMemory(sites).catch(() => peak)
    peak.keptBytes = Math.max(peak.keptBytes, now.keptBytes)
    peak.residentBytes = Math.max(peak.residentBytes, now.residentBytes)
  }, SAMPLE_MS)
  const churn = new Churn(sites, LOAD)
  await sleep(1_000)
  await fault()
  const endedMs = nowMs()
  await sleep(LOAD_AFTER_MS)
  const { calls, failedCalls, setKeys, inBoth, wrong } = await churn.settle()
  const catchUpSeconds = (nowMs() - endedMs) / 1000
  clearInterval(sampler)
  const { gaps, dropped } = await sites.counts()

  run.check(
    wrong.length === 0 && failedCalls === 0,
    `${name}: ${whole(calls)} calls, ${failedCalls} failed; old or deleted values at rest: ${wrong.length}`,
  )
  for (const text of wrong.slice(0, 5)) run.say(text)
  run.say(
    `at rest ${catchUpSeconds.toFixed(1)} s later; ${whole(inBoth)} of ${whole(setKeys)} values are in both sites; ` +
      `${whole(gaps - before.gaps)} gaps, ${whole(dropped - before.dropped)} values dropped`,
  )
  const grownBytes = peak.keptBytes - idle.keptBytes
  run.check(
    grownBytes <= GROWTH_BYTES_MAX,
    `a synchronizer kept up to ${whole(grownBytes / MEBIBYTE)} MiB more than before (target: at most ` +
      `${GROWTH_BYTES_MAX / MEBIBYTE}); its resident memory reached ${whole(peak.residentBytes / MEBIBYTE)} MiB`,
  )
}

/**
 * Checks that new values reach the other site again. Agreement between the sites is not enough, because two empty sites
 * would agree too.
 */
async function checkRecovered(run: Run, sites: TwoSites): Promise<void> {
  const { sets, arrived, lagsMs } = await measureLag(sites, 'afterwards', LAG_RATE, 3)
  run.check(arrived >= 0.99 * sets, `afterwards ${whole(arrived)} of ${whole(sets)} sets arrived as values`)
  run.say(`their lag: ${formatPercentiles(lagsMs)}`)
}

async function largestMemory(sites: TwoSites): Promise<{ keptBytes: number; residentBytes: number }> {
  const all = await Promise.all(SITE_NAMES.map((site) => sites.synchronizer(site).call('memory', undefined)))
  return {
    keptBytes: Math.max(...all.map(({ keptBytes }) => keptBytes)),
    residentBytes: Math.max(...all.map(({ residentBytes }) => residentBytes)),
  }
}
