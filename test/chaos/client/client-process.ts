/**
 * A client process of a chaos run, which uses the built library in dist as an application does. The process executes
 * the runner's requests (messages.ts), and exits with the runner.
 */

import { createWriteStream, type WriteStream } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Cache } from '../../../src/client/cache.ts'
import { SeededRandom } from '../../../src/kernel/random.ts'
import { HistoryRecorder, historyLine } from '../../../src/testing/history.ts'
import { COHERENT_REGION } from '../../harness/cluster/coherent-region.ts'
import { codeOf, connectOf } from '../../harness/dist.ts'
import { nowNs } from '../../harness/monotonic.ts'
import { OpenLoop } from '../../harness/open-loop.ts'
import { serveMethods } from '../../harness/remote-process.ts'
import { TopologyWatch } from '../../harness/topology-watch.ts'
import { ColdEntries } from '../../support/workloads/cold-entries.ts'
import { OverlappingCalls } from '../../support/workloads/overlapping-calls.ts'
import { CheckedWorkload } from './checked-workload.ts'
import { Ledger } from './ledger.ts'
import { LockWorkload } from './lock-workload.ts'
import type { ClientMethods, ClientSettings, WorkloadResult, WorkloadSettings } from './messages.ts'

/** The number of keys that a health probe writes, which is enough to reach every primary. */
const PROBES = 128
const COLD_CHANGE_MS = 500
const OVERLAPPING_SIZES = [8, 5000, 40_000, 110_000, 1_100_000]

class ChaosClient {
  #cache: Cache | undefined
  #watch: TopologyWatch | undefined
  #settings: ClientSettings | undefined
  #ledger: Ledger | undefined
  #run:
    | {
        workload: CheckedWorkload
        locks: LockWorkload
        loop: OpenLoop
        recorder: HistoryRecorder
        file: WriteStream
      }
    | undefined
  #overlapping: Promise<void> | undefined
  readonly #outOfOrder: string[] = []
  #probes = 0
  readonly #cold = new ColdEntries(5000)
  /**
   * The client for the cold (rarely changed) entries. It is never closed, because closing would try to flush the
   * pending write-behind rows of these entries.
   */
  #coldClient: Cache | undefined
  #changing: Promise<void> | undefined

  async connect(settings: ClientSettings): Promise<null> {
    this.#settings = settings
    const connect = await connectOf(settings.build)
    this.#watch = await TopologyWatch.open(settings.addresses)
    this.#cache = await connect({
      nodes: settings.addresses,
      timeout: settings.timeoutMs,
      connectTimeout: 20_000,
      name: `chaos-${settings.client}`,
      // Every second client uses a near cache.
      nearCache: settings.client % 2 === 0,
    })
    return null
  }

  async run(settings: WorkloadSettings): Promise<null> {
    const { client, seed } = this.#require(this.#settings)
    const cache = this.#require(this.#cache)
    const file = createWriteStream(settings.historyFile)
    const recorder = new HistoryRecorder(nowNs, (operation) => file.write(`${historyLine(operation)}\n`))
    const workload = new CheckedWorkload(cache, recorder, settings, {
      client,
      seed,
      coherent: cache.region(COHERENT_REGION),
    })
    this.#ledger = new Ledger(cache, client, seed)
    const loop = new OpenLoop(2 * settings.ledgerRate, this.#ledger.next)
    const locks = new LockWorkload(cache, recorder, settings, client, seed)
    workload.start()
    locks.start()
    this.#run = { workload, locks, loop, recorder, file }
    // Check that overlapping calls take effect in order.
    this.#overlapping = new OverlappingCalls({
      name: String(client),
      cache,
      random: new SeededRandom(seed + client),
      sizes: OVERLAPPING_SIZES,
      sleep,
      violation: (_, what) => this.#outOfOrder.push(what),
    }).run(() => this.#run === undefined)
    return null
  }

  async stop(): Promise<WorkloadResult> {
    const { workload, locks, loop, recorder, file } = this.#require(this.#run)
    this.#run = undefined
    const [samples] = await Promise.all([loop.stop(), workload.stop(), locks.stop(), this.#overlapping])
    recorder.close()
    await new Promise<void>((resolve) => file.end(resolve))
    return {
      operations: workload.operations,
      locks: locks.count,
      unknown: workload.unknown,
      failed: workload.failed,
      codes: Object.fromEntries(workload.codes),
      samples,
      ledger: this.#require(this.#ledger).counts,
      problems: [...this.#outOfOrder, ...workload.problems].slice(0, 20),
    }
  }

  async writeCold(): Promise<null> {
    const { build, addresses } = this.#require(this.#settings)
    const connect = await connectOf(build)
    this.#coldClient = await connect({ nodes: addresses, timeout: '20s', compression: false })
    await this.#cold.write(this.#coldClient)
    return null
  }

  async changeCold(): Promise<null> {
    const change = async (): Promise<void> => {
      do await Promise.all([this.#cold.change(this.#require(this.#coldClient)), sleep(COLD_CHANGE_MS)])
      while (this.#changing !== undefined)
    }
    this.#changing = change()
    return null
  }

  async checkCold(): Promise<string[]> {
    const changing = this.#changing
    this.#changing = undefined
    await changing
    return this.#cold.differences(this.#require(this.#coldClient))
  }

  readLedger(): Promise<ClientMethods['readLedger']['result']> {
    return this.#require(this.#ledger).verify()
  }

  async probe({ timeoutMs }: { timeoutMs: number }): Promise<{ problem: string | undefined }> {
    const cache = this.#require(this.#cache)
    const missing = this.#require(this.#watch).problem()
    if (missing !== undefined) return { problem: missing }
    const round = this.#probes++
    const entries = Array.from({ length: PROBES }, (_, at) => [`probe-${round}-${at}`, at] as const)
    try {
      await cache.mset(entries, { durability: 'all', ttl: 10_000, timeout: timeoutMs })
      return { problem: undefined }
    } catch (error) {
      return { problem: writeProblem(error) }
    }
  }

  async leaders(): Promise<readonly string[]> {
    return this.#require(this.#watch).leaders()
  }

  async close(): Promise<null> {
    await Promise.all([this.#cache?.close(), this.#watch?.close()])
    return null
  }

  #require<T>(part: T | undefined): T {
    if (part === undefined) throw new Error('asked out of order')
    return part
  }
}

function writeProblem(error: unknown): string {
  return `a write to all replicas ends ${codeOf(error)}`
}

const client = new ChaosClient()
serveMethods<ClientMethods>({
  connect: (settings) => client.connect(settings),
  run: (settings) => client.run(settings),
  stop: () => client.stop(),
  writeCold: () => client.writeCold(),
  changeCold: () => client.changeCold(),
  checkCold: () => client.checkCold(),
  readLedger: () => client.readLedger(),
  probe: (params) => client.probe(params),
  leaders: () => client.leaders(),
  close: () => client.close(),
})
