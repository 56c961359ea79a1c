/**
 * Simulates steady traffic without faults. Calls arrive whether or not earlier calls have ended (an open loop), so a
 * queue that is served too slowly keeps growing. The run checks two properties:
 *
 * - No call fails, and no call takes longer than its latency bound (bounds.ts). bottlenecks.ts lists the exceptions.
 * - A key is loaded no more often than its writes, its invalidations and the moves of its primary can explain.
 *
 * If the workload has planned operations (operations.ts), calls keep arriving until these have ended. Such a run may
 * also keep single clients from reaching some nodes (obstacles.ts). If it does not, it checks the delivery of messages
 * (message-traffic.ts).
 */

import { SeededRandom, uniform } from '../../../src/kernel/random.ts'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import type { TestCluster } from '../../../src/testing/test-cluster.ts'
import { partitionOfKey } from '../../support/clusters/cluster-bench.ts'
import { noCoverage } from '../harness/coverage.ts'
import { RunLog } from '../harness/run-log.ts'
import type { RunOptions } from '../harness/scenario.ts'
import type { SimulationReport } from '../harness/simulation.ts'
import { Admission, bottlenecksOf, queueingMarginMs } from './bottlenecks.ts'
import {
  callBoundMs,
  LOADS_PER_CHANGE,
  longCallBoundMs,
  longCallMarginMs,
  plannedMarginMs,
  relayMarginMs,
  withRelayHop,
} from './bounds.ts'
import { CallRecord } from './call-record.ts'
import { Database } from './database.ts'
import { type Caller, clusterFor, startClient, startProxy } from './deployment.ts'
import { drawPlannedWorkload, drawWorkload, durationMs, pick } from './draw.ts'
import { startMessageTraffic } from './message-traffic.ts'
import { Obstacles } from './obstacles.ts'
import { Operator } from './operations.ts'
import {
  busyKeys,
  type Call,
  describeWorkload,
  type LongCall,
  type Plan,
  roundTripMs,
  usesProxy,
  type Workload,
} from './workload.ts'

/** The number of slow or failed calls after which the run has clearly failed and makes no more calls. */
const WRONG_CALLS_MAX = 200
/** The default `cacheTimeout`. A distant client that is cut off can need longer than this to find a relay. */
const CACHE_TIMEOUT_MS = 1000
/** How long to wait for pending calls at the end of a run. It is longer than any call's timeout. */
const DRAIN_MS_MAX = 60_000
/** When the workload's single very large call (thousands of keys) starts, as a fraction of the run's duration. */
const LONG_CALL_START = 0.2
/** Calls arrive for this long before and after each planned operation. */
const OPERATION_GAP_MS = 300
/** The time limit of all operations. In a rolling restart, each node may wait 30 s for the DNS caches to expire. */
const PLAN_MS_MAX = 600_000

/** One kind of call in the workload, with its share of the traffic, its keys and its results. */
interface Source {
  readonly method: string
  readonly call: Call
  readonly share: number
  readonly keys: readonly string[]
  readonly record: CallRecord
}

export function simulateSteady(
  seed: number,
  options: Pick<RunOptions, 'trace'> = {},
): Promise<SimulationReport> {
  return runWorkload(seed, drawWorkload(seed), options)
}

export function simulatePlanned(
  seed: number,
  options: Pick<RunOptions, 'trace'> = {},
): Promise<SimulationReport> {
  return runWorkload(seed, drawPlannedWorkload(seed), options)
}

export function runWorkload(
  seed: number,
  workload: Workload,
  options: Pick<RunOptions, 'trace'> = {},
): Promise<SimulationReport> {
  return new SteadyRun(seed, workload, options.trace).run()
}

class SteadyRun {
  readonly #seed: number
  readonly #workload: Workload
  readonly #random: SeededRandom
  readonly #log: RunLog
  readonly #cluster: TestCluster
  readonly #value: Uint8Array
  readonly #database: Database
  readonly #admission: Admission
  readonly #sources: readonly Source[]
  readonly #records: CallRecord[]
  readonly #callers: Caller[] = []
  readonly #coverage = noCoverage()
  readonly #obstacles: Obstacles | undefined
  /** Counts, for each key, the calls that may have caused the key to be loaded again. */
  readonly #changes = new Map<string, number>()
  /** Counts, for each key, the calls that may have loaded it without the cluster or lost their lease, and so have not stored it. */
  readonly #bypasses = new Map<string, number>()
  /** The keys of which a node has refused a loaded value. */
  readonly #superseded = new Set<string>()
  /** How often each planned operation has succeeded. */
  readonly #operations = new Map<string, number>()

  constructor(seed: number, workload: Workload, trace: RunOptions['trace']) {
    this.#seed = seed
    this.#workload = workload
    this.#random = new SeededRandom(seed ^ 0x0a11_1e5d)
    this.#log = new RunLog(() => this.#cluster?.time.monotonicMs() ?? 0, trace)
    this.#cluster = clusterFor(seed, workload, (nodeId) => this.#log.of(nodeId))
    // Use random bytes, so that compression does not shrink the value.
    this.#value = Uint8Array.from({ length: workload.valueBytes }, () => this.#random.uint32())
    this.#database = new Database(this.#cluster.time, workload, this.#value)
    this.#admission = new Admission(withRelayHop(workload))
    const obstacles = workload.plan?.obstacles
    this.#obstacles = obstacles && new Obstacles(this.#cluster, obstacles, seed, this.#coverage, this.#log)
    this.#sources = workload.calls.map(({ method, call, share }) => ({
      method,
      call,
      share,
      keys: busyKeys(workload, call.keyType),
      record: recordOf(call, withRelayHop(workload)),
    }))
    this.#records = this.#sources.map(({ record }) => record)
  }

  async run(): Promise<SimulationReport> {
    const cluster = this.#cluster
    try {
      await this.#start()
      const workload = this.#workload
      const endMessages =
        workload.plan &&
        !this.#obstacles &&
        (await startMessageTraffic({ cluster, workload }, this.#seed % 2 === 0))
      await this.#sendCalls()
      if (endMessages) for (const problem of await endMessages()) this.#log.violation(problem)
      await this.#drain()
      await cluster.run(Promise.all(this.#callers.map((caller) => caller.close())))
    } catch (error) {
      this.#log.violation(error instanceof Error ? (error.stack ?? error.message) : String(error))
    }
    this.#obstacles?.end()
    cluster.close()
    return this.#report()
  }

  async #start(): Promise<void> {
    const [cluster, workload] = [this.#cluster, this.#workload]
    await cluster.start()
    const parts = {
      cluster,
      workload,
      database: this.#database,
      random: this.#random,
      value: this.#value,
      onSuperseded: (key: string) => this.#superseded.add(key),
    }
    for (let i = 0; i < workload.clients; i++) {
      const host = `app-${i}`
      const nodes = this.#obstacles?.addClient(host)
      this.#callers.push(
        await (usesProxy(workload) ? startProxy(parts, host) : startClient(parts, host, nodes)),
      )
    }
  }

  async #sendCalls(): Promise<void> {
    const { time } = this.#cluster
    const workload = this.#workload
    const { longCall, isEven, plan } = workload
    const intervalMs = roundTripMs(workload) / (workload.callsPerRoundTrip * workload.keysPerType)
    const endMs = time.monotonicMs() + (plan === undefined ? durationMs(workload) : PLAN_MS_MAX)
    let hasPlanEnded = false
    if (plan !== undefined)
      void Promise.all([this.#operate(plan), this.#obstacles?.cutLinks()]).then(() => {
        hasPlanEnded = true
      })
    if (longCall !== undefined)
      time.after(LONG_CALL_START * durationMs(workload), () => this.#beginLong(longCall))
    while (!hasPlanEnded && time.monotonicMs() < endMs && this.#sum(({ wrong }) => wrong) < WRONG_CALLS_MAX) {
      this.#begin(this.#drawSource())
      // Exponentially distributed intervals model calls from independent users.
      await time.advance(isEven ? intervalMs : -intervalMs * Math.log(1 - uniform(this.#random)))
    }
    if (plan !== undefined && !hasPlanEnded) this.#log.violation('the planned operations did not end')
  }

  async #operate(plan: Plan): Promise<void> {
    const { time } = this.#cluster
    const operator = new Operator(
      this.#cluster,
      this.#workload,
      plan,
      new SeededRandom(this.#random.uint32()),
      this.#obstacles,
    )
    await sleep(time, OPERATION_GAP_MS)
    for (const name of plan.operations) {
      this.#log.say(`${name} begins`)
      await operator[name]().then(
        () => this.#operations.set(name, (this.#operations.get(name) ?? 0) + 1),
        (error: unknown) => this.#log.violation(`${name} failed: ${String(error)}`),
      )
      await sleep(time, OPERATION_GAP_MS)
    }
  }

  async #drain(): Promise<void> {
    const { time } = this.#cluster
    const endMs = time.monotonicMs() + DRAIN_MS_MAX
    while (this.#sum(({ pending }) => pending) > 0 && time.monotonicMs() < endMs) await time.advance(10)
  }

  #drawSource(): Source {
    let rest = uniform(this.#random)
    for (const source of this.#sources) {
      rest -= source.share
      if (rest < 0) return source
    }
    return pick(this.#random, this.#sources)
  }

  #begin({ method, call, keys, record }: Source): void {
    if (!this.#admission.admits(call, this.#cluster.time.monotonicMs())) return
    const key = pick(this.#random, keys)
    const several = [...new Set([key, pick(this.#random, keys), `rare:${record.count % 1000}`])]
    const caller = pick(this.#random, this.#callers)
    if (call.effect === 'invalidate') this.#countChange(busyKeys(this.#workload, 'any'))
    else if (call.effect !== 'none') this.#countChange(several)
    const countLostLeases = this.#watchLeases(several)
    const loadedKeys = method === 'getOrSetMany' ? several : [key]
    this.#measure(record, key, () => caller.call(call, key, several).then(countLostLeases), loadedKeys)
  }

  #beginLong(call: LongCall): void {
    const workload = this.#workload
    const record = new CallRecord({
      name: `the long ${call.method}`,
      boundMs:
        longCallBoundMs(call, workload) +
        Math.max(...workload.calls.map((one) => queueingMarginMs(one.call, workload))),
      roundTripMs: roundTripMs(workload),
      overloadedKeys: [],
    })
    this.#records.push(record)
    this.#countChange(busyKeys(workload, 'any'))
    for (const caller of this.#callers.slice(0, 1))
      this.#measure(record, 'its keys', () => caller.callLong(call))
  }

  /** @param loadedKeys the keys that the call loads without the cluster if that does not answer in time */
  #measure(record: CallRecord, key: string, run: () => Promise<unknown>, loadedKeys = [key]): void {
    const { time } = this.#cluster
    const begunMs = time.monotonicMs()
    record.begin()
    run().then(
      () => {
        const tookMs = time.monotonicMs() - begunMs
        if (tookMs >= CACHE_TIMEOUT_MS && (this.#workload.plan?.obstacles?.cuts ?? 0) > 0)
          for (const loaded of loadedKeys) this.#bypasses.set(loaded, (this.#bypasses.get(loaded) ?? 0) + 1)
        record.succeed(key, tookMs)
      },
      (error: unknown) => {
        this.#log.say(`a call on ${key} from ${begunMs.toFixed(2)} fails with ${String(error)}`)
        record.fail(key, time.monotonicMs() - begunMs, error)
      },
    )
  }

  #countChange(keys: readonly string[]): void {
    for (const key of keys) this.#changes.set(key, (this.#changes.get(key) ?? 0) + 1)
  }

  /**
   * A new primary does not know the leases of the former one, and refuses the loaded value.
   * @returns a function for the end of the call, which counts the keys to which that has happened
   */
  #watchLeases(keys: readonly string[]): () => void {
    if (this.#workload.plan === undefined) return () => {}
    const before = keys.map((key) => this.#primariesOf(key))
    return () => {
      for (const [at, key] of keys.entries())
        if (
          this.#superseded.has(key) &&
          new Set([...(before[at] ?? []), ...this.#primariesOf(key)]).size > 1
        ) {
          this.#superseded.delete(key)
          this.#bypasses.set(key, (this.#bypasses.get(key) ?? 0) + 1)
        }
    }
  }

  /** Returns the key's primary as each running node knows it. */
  #primariesOf(key: string): number[] {
    return this.#cluster.nodes.flatMap(({ core }) => {
      const partitions = core?.dataPlane?.topology.partitions
      return partitions?.[partitionOfKey(key, partitions.length)]?.primary ?? []
    })
  }

  #surplusLoads(): string[] {
    // Do not check the number of loads if the run uses write-through. Loaded values are not cached while their row is
    // being written, so a single write can cause any number of loads.
    const { store, longCall } = this.#workload
    if (bottlenecksOf(this.#workload).some(({ name }) => name === 'write-through')) return []
    if (store === 'write-through' && longCall !== undefined && longCall.method !== 'mget') return []
    return busyKeys(this.#workload, 'value').flatMap((key) => {
      const [loads, changes] = [this.#database.loads.get(key) ?? 0, this.#changes.get(key) ?? 0]
      if (loads <= 1 + LOADS_PER_CHANGE * changes + (this.#bypasses.get(key) ?? 0)) return []
      return [`${key} was loaded ${loads} times, although only ${changes} calls could have outdated it`]
    })
  }

  #sum(count: (record: CallRecord) => number): number {
    return this.#records.reduce((sum, record) => sum + count(record), 0)
  }

  #report(): SimulationReport {
    for (const record of this.#records) this.#log.say(record.summary())
    const found = [
      ...this.#records.flatMap((record) => record.violations()),
      ...this.#surplusLoads(),
      ...this.#log.violations,
    ]
    return {
      seed: this.#seed,
      violations: found.length === 0 ? [] : [`with ${describeWorkload(this.#workload)}:`, ...found],
      coverage: this.#coverage,
      errors: new Map([
        ['calls', this.#sum(({ count }) => count)],
        ['loads', [...this.#database.loads.values()].reduce((sum, loads) => sum + loads, 0)],
        ['calls refused under overload', this.#sum(({ refused }) => refused)],
        ['unconfirmed messages', this.#sum(({ unconfirmed }) => unconfirmed)],
        ...this.#operations,
      ]),
      history: [],
      traceHash: this.#cluster.trace.digest,
    }
  }
}

function recordOf(call: Call, workload: Workload): CallRecord {
  const queueingMs = queueingMarginMs(call, workload)
  return new CallRecord({
    name: call.name,
    boundMs:
      callBoundMs(call, workload) +
      queueingMs +
      longCallMarginMs(call, workload) +
      plannedMarginMs(workload) +
      relayMarginMs(workload),
    roundTripMs: roundTripMs(workload),
    overloadedKeys: workload.isOverloaded && queueingMs > 0 ? busyKeys(workload, 'any') : [],
    mayBeUnconfirmed: call.isSentOnce === true && workload.plan?.obstacles !== undefined,
  })
}
