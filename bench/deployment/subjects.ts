/**
 * What `bench network` and `bench fleet` compare: this build, perhaps another one, and Redis. Each has three servers with
 * three copies, and an application process. The speed of a shared machine changes from second to second, so they take
 * short turns.
 */

import { readFileSync } from 'node:fs'
import { fileURLToPath } from 'node:url'
import { DirectNetwork } from '../../scripts/harness/network/direct-network.ts'
import type { ProxyNetwork } from '../../scripts/harness/network/proxy-network.ts'
import { RemoteProcess } from '../../scripts/harness/remote-process.ts'
import { THIS_BUILD } from '../peers/build.ts'
import { cpuUsOf, writesOf } from '../peers/process-usage.ts'
import { requireFreePorts } from '../peers/servers/process.ts'
import { startReplicatedRedis } from '../peers/servers/replicated-redis.ts'
import { missingRingcache, startRingcache } from '../peers/servers/ringcache.ts'
import { createCertificates } from '../security/certificates.ts'
import type { Methods } from './application-process.ts'
import { PORTS_PER_SUBJECT, type SharedOptions } from './options.ts'
import type { Row } from './workload.ts'

interface Subject {
  readonly name: string
  readonly firstPort: number
  readonly pids: readonly number[]
  readonly application: RemoteProcess<Methods>
}

/** The sums of one subject's turns in a row. */
export interface Tally {
  readonly subject: string
  /** The milliseconds of each call. */
  times: readonly number[]
  elapsedMs: number
  serversCpuUs: number
  serversWrites: number
}

const TURN_MS = 500
const APPLICATION = fileURLToPath(new URL('./application-process.ts', import.meta.url))

export class Subjects implements AsyncDisposable {
  /** Redis is the last. */
  readonly #subjects: Subject[] = []
  readonly #stops: (() => PromiseLike<void>)[] = []

  get names(): string[] {
    return this.#subjects.map(({ name }) => name)
  }

  /**
   * @param clients in each application
   * @param networkAt makes the network of a subject. Without it, nothing is between the processes.
   */
  async start(
    { build: otherBuild, portBase, isTls }: SharedOptions & { readonly isTls?: boolean },
    clients: number,
    networkAt?: (firstPort: number) => ProxyNetwork,
  ): Promise<void> {
    const problem = missingRingcache() ?? missingRingcache(otherBuild)
    if (problem !== undefined) throw new Error(problem)
    const folder = isTls === true ? await createCertificates() : undefined
    this.#stops.push(async () => folder?.remove())
    const ca = folder && readFileSync(folder.sources.ca, 'utf8')
    const sections = folder === undefined ? [] : [`tls: { folder: '${folder.path}' }`]
    const builds: [name: string, build: string | undefined][] = [['ringcache', THIS_BUILD]]
    if (otherBuild !== undefined) builds.push(['--build', otherBuild])
    builds.push(['Redis', undefined])
    for (const [at, [name, build]] of builds.entries()) {
      console.error(`starting ${name}`)
      const firstPort = portBase + at * PORTS_PER_SUBJECT
      await requireFreePorts(Array.from({ length: PORTS_PER_SUBJECT }, (_, offset) => firstPort + offset))
      const network = networkAt?.(firstPort)
      if (network !== undefined) this.#stops.push(() => network[Symbol.asyncDispose]())
      const { addresses, pids, stop } = await (build === undefined
        ? startReplicatedRedis(firstPort, { network, certificates: folder?.path })
        : startRingcache(firstPort, { network, sections }, build))
      await network?.addClient(name)
      const application = new RemoteProcess<Methods>(network ?? new DirectNetwork(0), name, APPLICATION)
      this.#stops.push(stop, () => application[Symbol.asyncDispose]())
      await application.call('connect', { build, addresses, clients, ca })
      this.#subjects.push({ name, firstPort, pids, application })
    }
  }

  /** Lets V8 compile the code of nodes and clients. Redis has only a client to compile, and gets a quarter of the time. */
  async warmUp(rows: readonly Row[], seconds: number): Promise<void> {
    for (const [at, { name, application }] of this.#subjects.entries()) {
      const ms = 1000 * seconds * (at === this.#subjects.length - 1 ? 0.25 : 1)
      console.error(`warming up ${name} for ${Math.ceil(ms / 1000)} s`)
      for (const row of rows) {
        await application.call('prepare', row)
        await application.call('turn', ms / rows.length)
      }
    }
  }

  /** Runs a row for `seconds` in each subject, after a third of that as a warm-up. The last tally is that of Redis. */
  async measure(row: Row, seconds: number): Promise<Tally[]> {
    for (const { application } of this.#subjects) await application.call('prepare', row)
    await this.#inTurns(seconds / 3)
    return this.#inTurns(seconds)
  }

  /** The median milliseconds of a PING from its application to Redis. */
  roundTripMs(): Promise<number> {
    const { application, firstPort } = this.#subjects.at(-1) as Subject
    return application.call('ping', firstPort)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const stop of this.#stops.toReversed()) await stop()
  }

  async #inTurns(seconds: number): Promise<Tally[]> {
    const turns = this.#subjects.map((subject): [Subject, Tally] => [
      subject,
      { subject: subject.name, times: [], elapsedMs: 0, serversCpuUs: 0, serversWrites: 0 },
    ])
    const rounds = Math.ceil((1000 * seconds) / TURN_MS)
    for (let round = 0; round < rounds; round++) {
      // Servers finish their work in the next turn, so no subject always has the same predecessor.
      for (const [{ application, pids }, tally] of round % 2 === 0 ? turns : turns.toReversed()) {
        const [cpuUs, writes, startMs] = [cpuUsOf(pids), writesOf(pids), performance.now()]
        const times = await application.call('turn', (1000 * seconds) / rounds)
        tally.elapsedMs += performance.now() - startMs
        tally.serversCpuUs += cpuUsOf(pids) - cpuUs
        tally.serversWrites += writesOf(pids) - writes
        tally.times = tally.times.concat(times)
      }
    }
    return turns.map(([, tally]) => tally)
  }
}
