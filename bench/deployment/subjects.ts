/**
 * Runs the subjects, which are the systems that `bench network`, `like-for-like` and `full-cache` compare: this build,
 * optionally another build, and reference systems such as Redis. Each subject has its own servers and application
 * process. The subjects run in alternating short time slices, because the speed of a shared machine changes from second
 * to second.
 */

import { readFileSync } from 'node:fs'
import { fileURLToPath } from 'node:url'
import { DirectNetwork } from '../../test/harness/network/direct-network.ts'
import type { ProxyNetwork } from '../../test/harness/network/proxy-network.ts'
import { RemoteProcess } from '../../test/harness/remote-process.ts'
import { THIS_BUILD } from '../peers/build.ts'
import type { Servers } from '../peers/peer.ts'
import { anonymousBytesOf, cpuUsOf, writesOf } from '../peers/process-usage.ts'
import { requireFreePorts } from '../peers/servers/process.ts'
import { startReplicatedRedis } from '../peers/servers/replicated-redis.ts'
import { missingRingcache, startRingcache } from '../peers/servers/ringcache.ts'
import type { Layout, Methods } from './application-process.ts'
import { createCertificates } from './certificates.ts'
import { ANSWER_BYTES, startEmptyServer } from './empty-server.ts'
import { PORTS_PER_SUBJECT, type SharedOptions } from './options.ts'
import type { Row } from './workload.ts'

interface Subject {
  readonly name: string
  readonly layout: Layout
  readonly firstPort: number
  readonly pids: readonly number[]
  readonly application: RemoteProcess<Methods>
}

/** The measurements of one system under test for one workload, summed over all its time slices. */
export interface Tally {
  readonly subject: string
  /** The duration of each call in milliseconds. */
  times: readonly number[]
  elapsedMs: number
  clientsCpuUs: number
  serversCpuUs: number
  serversWrites: number
  /** The highest anonymous memory of all servers together at the end of a time slice. */
  serversBytesMax: number
  hitCount: number
}

const TURN_MS = 250
/**
 * The warm-up considers a call rate steady after this many consecutive periods without improvement. A period is an
 * improvement if it has more than `STEADY_FACTOR` times the calls of the best earlier period.
 */
const STEADY_PERIODS = 4
const STEADY_FACTOR = 1.03
const PERIOD_MS = 1000
const KEEP_WARM_MS = 100
const APPLICATION = fileURLToPath(new URL('./application-process.ts', import.meta.url))

export class Subjects implements AsyncDisposable {
  /** The systems under test. The ringcache builds come first, and the reference systems last. */
  readonly #subjects: Subject[] = []
  #active: Subject[] = []
  readonly #stops: (() => PromiseLike<void>)[] = []

  get names(): string[] {
    return this.#subjects.map(({ name }) => name)
  }

  /**
   * Starts the servers and the application process of each system under test.
   * @param clients the number of clients in each application
   * @param networkAt creates the proxy network for one system. If omitted, the processes connect directly.
   */
  async start(
    {
      build: otherBuild,
      partitions,
      portBase,
      isTls,
      memoryMb,
    }: SharedOptions & { readonly isTls?: boolean; readonly memoryMb?: number },
    peers: Readonly<Record<string, Layout>>,
    clients: number,
    networkAt?: (firstPort: number) => ProxyNetwork,
  ): Promise<void> {
    const problem = missingRingcache() ?? missingRingcache(otherBuild)
    if (problem !== undefined) throw new Error(problem)
    const folder = isTls === true ? await createCertificates() : undefined
    this.#stops.push(async () => folder?.remove())
    const ca = folder && readFileSync(folder.sources.ca, 'utf8')
    const layouts: Record<string, Layout> = {
      ringcache: { kind: 'ringcache', build: THIS_BUILD },
      ...(partitions !== undefined && {
        '--partitions': { kind: 'ringcache', build: THIS_BUILD, partitions },
      }),
      ...(otherBuild !== undefined && { '--build': { kind: 'ringcache', build: otherBuild } }),
      ...peers,
    }
    for (const [at, [name, layout]] of Object.entries(layouts).entries()) {
      console.error(`starting ${name}`)
      const firstPort = portBase + at * PORTS_PER_SUBJECT
      await requireFreePorts(Array.from({ length: PORTS_PER_SUBJECT }, (_, offset) => firstPort + offset))
      const network = networkAt?.(firstPort)
      if (network !== undefined) this.#stops.push(() => network[Symbol.asyncDispose]())
      const addresses: string[] = []
      const pids: number[] = []
      for await (const servers of startServers(layout, firstPort, network, folder?.path, memoryMb)) {
        this.#stops.push(servers.stop)
        addresses.push(...servers.addresses)
        pids.push(...servers.pids)
      }
      await network?.addClient(name)
      const application = new RemoteProcess<Methods>(network ?? new DirectNetwork(0), name, APPLICATION)
      this.#stops.push(() => application[Symbol.asyncDispose]())
      await application.call('configure', { layout, addresses, clients, ca })
      this.#subjects.push({ name, layout, firstPort, pids, application })
    }
  }

  /**
   * Selects `row` as the workload for `warmUp` and `measure`. The minimal baseline server (`empty`) can imitate only
   * single reads, so it is left out of all other workloads.
   */
  async prepare(row: Row): Promise<void> {
    const isSingleRead = row.call === 'get' && row.valueBytes === ANSWER_BYTES && row.pace.calls === 1
    this.#active = this.#subjects.filter(({ layout }) => layout.kind !== 'empty' || isSingleRead)
    for (const { application } of this.#active) await application.call('prepare', row)
  }

  /**
   * Runs the workload on each system under test until the call rate stops rising, or for at most `secondsMax`.
   *
   * A system that is already warm keeps running in short time slices while the other systems warm up. If it sat idle
   * for some seconds, V8 would shrink its heap and discard its optimized code, and the comparison would be unfair.
   */
  async warmUp(secondsMax: number): Promise<void> {
    const states = this.#active.map(({ application }) => ({ application, bestCalls: 0, steadyPeriods: 0 }))
    for (let leftMs = 1000 * secondsMax; leftMs > 0; leftMs -= PERIOD_MS) {
      for (const state of states) {
        const isSteady = state.steadyPeriods >= STEADY_PERIODS
        const { length } = (await state.application.call('turn', isSteady ? KEEP_WARM_MS : PERIOD_MS)).times
        if (isSteady) continue
        state.steadyPeriods = length > STEADY_FACTOR * state.bestCalls ? 0 : state.steadyPeriods + 1
        state.bestCalls = Math.max(state.bestCalls, length)
      }
      if (states.every(({ steadyPeriods }) => steadyPeriods >= STEADY_PERIODS)) return
    }
  }

  /** Returns the median round-trip time in milliseconds of a PING from the Redis application process to Redis. */
  roundTripMs(): Promise<number> {
    const { application, firstPort } = this.#subjects.at(-1) as Subject
    return application.call('ping', firstPort)
  }

  /** Returns the number of entries of each system under test, in the order of `measure`. */
  entryCounts(): Promise<number[]> {
    return Promise.all(this.#active.map(({ application }) => application.call('entryCount', undefined)))
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const stop of this.#stops.toReversed()) await stop()
  }

  /** Runs the prepared workload for `seconds` on each system under test, and returns the measurements. */
  async measure(seconds: number): Promise<Tally[]> {
    const turns = this.#active.map((subject): [Subject, Tally] => [
      subject,
      {
        subject: subject.name,
        times: [],
        elapsedMs: 0,
        clientsCpuUs: 0,
        serversCpuUs: 0,
        serversWrites: 0,
        serversBytesMax: 0,
        hitCount: 0,
      },
    ])
    const rounds = Math.ceil((1000 * seconds) / TURN_MS)
    for (let round = 0; round < rounds; round++) {
      // Reverse the order of the systems in every other round. The servers of one system finish leftover work during
      // the next time slice, and that work should not always slow down the same competitor.
      for (const [{ application, pids }, tally] of round % 2 === 0 ? turns : turns.toReversed()) {
        const [cpuUs, writes] = [cpuUsOf(pids), writesOf(pids)]
        const turn = await application.call('turn', (1000 * seconds) / rounds)
        tally.elapsedMs += turn.elapsedMs
        tally.clientsCpuUs += turn.cpuUs
        tally.serversCpuUs += cpuUsOf(pids) - cpuUs
        tally.serversWrites += writesOf(pids) - writes
        tally.serversBytesMax = Math.max(tally.serversBytesMax, anonymousBytesOf(pids))
        tally.hitCount += turn.hitCount
        tally.times = tally.times.concat(turn.times)
      }
    }
    return turns.map(([, tally]) => tally)
  }
}

async function* startServers(
  layout: Layout,
  firstPort: number,
  network: ProxyNetwork | undefined,
  certificates: string | undefined,
  memoryMb: number | undefined,
): AsyncGenerator<Pick<Servers, 'addresses' | 'pids' | 'stop'>> {
  if (layout.kind === 'ringcache') {
    const sections = certificates === undefined ? [] : [`tls: { folder: '${certificates}' }`]
    if (memoryMb !== undefined) sections.push(`memory: { limit: ${memoryMb}mb }`)
    yield startRingcache(firstPort, { network, sections, partitions: layout.partitions }, layout.build)
  } else if (layout.kind === 'redis') {
    const { primaries, copies } = layout
    const args =
      memoryMb === undefined
        ? []
        : ['--maxmemory', `${Math.floor(memoryMb / 4)}mb`, '--maxmemory-policy', 'allkeys-lru']
    // With TLS, each server has two ports.
    for (let i = 0; i < primaries; i++)
      yield startReplicatedRedis(firstPort + 2 * copies * i, { copies, network, certificates, args })
  } else for (let i = 0; i < 3; i++) yield startEmptyServer(firstPort + i)
}
