/**
 * Runs the program of a seed on real clients, and compares every result with the reference model. A run that fails is
 * shortened, and reported as the few calls that still fail.
 */

import { deserialize, serialize } from 'node:v8'
import type { Cache } from '../../../src/client/cache.ts'
import type { ConnectOptions } from '../../../src/client/options/client-options.ts'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import { createTestCluster } from '../../../src/testing/test-cluster.ts'
import type { VirtualTime } from '../../../src/testing/virtual-time.ts'
import { openEmbedded } from '../../support/clients/embedded-client.ts'
import { keysText } from '../../support/clients/encryption-keys.ts'
import { noCoverage } from '../harness/coverage.ts'
import type { RunOptions } from '../harness/scenario.ts'
import type { SimulationReport } from '../harness/simulation.ts'
import { callClient, callText, type NotedEntries, valueText } from './calls.ts'
import { type EndedCall, PossibleStates } from './possible-states.ts'
import { type Burst, drawProgram, type Program, type Setup, type TimedCall } from './program.ts'
import { ReferenceModel } from './reference-model.ts'
import { CALLS_MS_MAX, TICK_MS } from './ticks.ts'

/** The time in which a near cache learns of another client's write, in the slowest network of a run. */
const NEAR_CACHE_LAG_MS = 50
/** The time for which a client does not load again after a failed load, as `program.ts` sets it, with a margin. */
const BACKOFF_MS = 2

interface Deployment {
  readonly time: VirtualTime
  readonly clients: Readonly<Record<Burst['client'], Cache>>
  traceHash(): string
  close(): Promise<void>
}

interface Outcome {
  /** One line for each call that was made, with its result. */
  readonly lines: readonly string[]
  readonly traceHash: string
  /** What was wrong, and the program up to that point. */
  readonly failure?: { readonly text: string; readonly program: Program }
}

export async function simulateModel(
  seed: number,
  { trace }: Pick<RunOptions, 'trace'> = {},
): Promise<SimulationReport> {
  const program = drawProgram(seed)
  const outcome = await runProgram(seed, program)
  for (const line of outcome.lines) trace?.(line)
  const methods = new Map<string, number>()
  for (const { method } of program.bursts.flatMap(({ calls }) => calls))
    methods.set(method, (methods.get(method) ?? 0) + 1)
  const { failure, lines } = await shorten(seed, outcome)
  const violations = failure === undefined ? [] : [[failure.text, ...lines].join('\n    ')]
  return {
    seed,
    violations,
    coverage: noCoverage(),
    errors: methods,
    history: [],
    traceHash: outcome.traceHash,
  }
}

async function runProgram(seed: number, { setup, bursts }: Program): Promise<Outcome> {
  const deployment = await deploy(seed, setup)
  const { time } = deployment
  const states = new PossibleStates(modelFor(setup))
  const noted: NotedEntries = new Map()
  const lines = [valueText(setup)]
  const startMs = time.monotonicMs()
  try {
    for (const [i, burst] of bursts.entries()) {
      const tickMs = burst.tick * TICK_MS
      await time.runTo(Math.max(startMs + tickMs, time.monotonicMs() + pauseMs(setup, bursts[i - 1], burst)))
      const [ended, rival] = await time.until(runBurst(deployment, burst, noted))
      lines.push(...burstLines(burst, ended, rival))
      const mismatch = states.check(tickMs, ended, rival)
      const tookMs = time.monotonicMs() - startMs - tickMs
      if (mismatch === undefined && tookMs < CALLS_MS_MAX) continue
      const text =
        mismatch === undefined || tookMs >= CALLS_MS_MAX
          ? `the calls of one tick took ${tookMs} ms`
          : `${callText(mismatch.call)} gave ${valueText(mismatch.result)} instead of ${mismatch.allowed.map(valueText).join(' or ')}`
      const program = { setup, bursts: bursts.slice(0, i + 1) }
      return { lines, traceHash: deployment.traceHash(), failure: { text, program } }
    }
    return { lines, traceHash: deployment.traceHash() }
  } finally {
    await deployment.close()
  }
}

/** Returns how long a burst waits after the previous one, for the delays that the documentation allows. */
function pauseMs({ client, region }: Setup, previous: Burst | undefined, burst: Burst): number {
  if (client.nearCache && !region.coherent && previous?.client !== burst.client) return NEAR_CACHE_LAG_MS
  return previous?.calls.at(-1)?.method === 'getOrSet' ? BACKOFF_MS : 0
}

function runBurst(
  { time, clients }: Deployment,
  { client, calls, rival }: Burst,
  noted: NotedEntries,
): Promise<[EndedCall[], EndedCall | undefined]> {
  const startMs = time.monotonicMs()
  const make = async (cache: Cache, call: TimedCall): Promise<EndedCall> => ({
    call,
    result: await callClient(cache, call, noted),
  })
  const makeAll = async (cache: Cache, all: readonly TimedCall[]): Promise<EndedCall[]> => {
    const running: Promise<EndedCall>[] = []
    let atMs = 0
    for (const call of all) {
      if (call.atMs > atMs) await sleep(time, startMs + call.atMs - time.monotonicMs())
      atMs = call.atMs
      running.push(make(cache, call))
    }
    return Promise.all(running)
  }
  const other = clients[client === 'a' ? 'b' : 'a']
  return Promise.all([makeAll(clients[client], calls), rival && makeAll(other, [rival]).then(([one]) => one)])
}

function burstLines(burst: Burst, ended: readonly EndedCall[], rival: EndedCall | undefined): string[] {
  const line = ({ call, result }: EndedCall): string =>
    `+${(call as TimedCall).atMs} ms ${callText(call)} => ${valueText(result)}`
  if (ended.length === 0 && rival === undefined) return []
  return [
    `at ${burst.tick * TICK_MS} ms, client ${burst.client}:`,
    ...ended.map((one) => `  ${line(one)}`),
    ...(rival === undefined ? [] : [`  the other client: ${line(rival)}`]),
  ]
}

function modelFor({ client, region, serializer }: Setup): ReferenceModel {
  return new ReferenceModel({
    clientTtlMs: client.ttl,
    regionTtlMs: region.ttlMs,
    roundTrip: serializer === 'json' ? (value) => JSON.parse(JSON.stringify(value)) : structuredClone,
  })
}

async function deploy(seed: number, setup: Setup): Promise<Deployment> {
  const { nodes, latencyMaxMs, distanceMs, region } = setup
  const serializer =
    setup.serializer === 'custom' ? { encode: serialize, decode: deserialize } : setup.serializer
  const options: ConnectOptions = {
    ...setup.client,
    serializer,
    ...(setup.isEncrypted && { encryption: { keys: keysText('model') } }),
  }
  if (nodes === 'embedded') {
    const { time, cache, run } = await openEmbedded(options, true, region)
    cache.on('loaderError', () => {})
    return { time, clients: { a: cache, b: cache }, traceHash: () => '', close: () => run(cache.close()) }
  }
  const network = { latencyMinMs: latencyMaxMs / 10, latencyMaxMs, slowShare: 0 }
  const cluster = await createTestCluster({
    seed,
    nodes,
    network,
    node: { partitionCount: 4 },
    regions: [region],
  })
  const clients = { a: await cluster.connect(options, 'a'), b: await cluster.connect(options, 'b') }
  for (const cache of Object.values(clients)) cache.on('loaderError', () => {})
  if (distanceMs !== undefined) cluster.network.setRoundTrip('a', distanceMs)
  return {
    time: cluster.time,
    clients,
    traceHash: () => cluster.trace.digest,
    close: async () => cluster.close(),
  }
}

/** Removes one part of a failing program after the other, for as long as the program still fails. */
async function shorten(seed: number, outcome: Outcome): Promise<Outcome> {
  let shortest = outcome
  for (const shorterPrograms of [withoutOneBurst, withoutOneCall]) {
    for (let i = 0; shortest.failure !== undefined; i++) {
      const { setup, bursts } = shortest.failure.program
      const candidate = shorterPrograms(bursts)[i]
      if (candidate === undefined) break
      const tried = await runProgram(seed, { setup, bursts: candidate })
      if (tried.failure === undefined) continue
      shortest = tried
      i--
    }
  }
  return shortest
}

function withoutOneBurst(bursts: readonly Burst[]): Burst[][] {
  return bursts.map((_, i) => bursts.toSpliced(i, 1))
}

function withoutOneCall(bursts: readonly Burst[]): Burst[][] {
  return bursts.flatMap((burst, i) => [
    ...(burst.rival === undefined ? [] : [bursts.with(i, { ...burst, rival: undefined })]),
    ...burst.calls.map((_, j) => bursts.with(i, { ...burst, calls: burst.calls.toSpliced(j, 1) })),
  ])
}
