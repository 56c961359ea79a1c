/**
 * Keeps one subscription registered at the nodes that serve its partitions: the one of its channel, or for a pattern all of
 * the region's group.
 *
 * A primary serves in terms. As long as the stream to it lasts and its term does, it passes on everything. Otherwise the
 * subscription is registered again, and then tells of a gap, after which everything arrives again (R82). Partitions that
 * can't be reached delay this for the others by one timeout.
 *
 * A subscriber takes messages of a partition in the order of terms. What an earlier primary sent and arrives late is
 * dropped, so that the order of a channel is kept (R81).
 */

import { type Backoff, backoffMs } from '../../kernel/backoff.ts'
import { toCacheError } from '../../kernel/errors.ts'
import type { Random } from '../../kernel/random.ts'
import type { Scheduler, Timer } from '../../kernel/scheduler.ts'
import type { Topology } from '../../topology/topology.ts'
import type { CallServices, Deadline } from '../calls/call.ts'
import type { Link } from '../calls/pending.ts'
import type { RegionHandle } from '../calls/target.ts'
import { SubscribeCall, type Subscribing, UnsubscribeCall } from './message-calls.ts'

/** In place of a partition. */
const UNKNOWN = -1
/** In place of a term. */
const INTERRUPTED = -1
const RETRY: Backoff = { firstMs: 20, maxMs: 1000 }

export interface RegistrationServices extends CallServices {
  readonly scheduler: Scheduler
  readonly random: Random
  /** The time limit of calls without a timeout of their own. */
  deadline(options: undefined): Deadline
}

/** The name that is subscribed to. */
export interface SubscribedName {
  readonly region: RegionHandle
  /** Undefined for a pattern. */
  readonly channel: string | undefined
  /** As stored, prefix included. */
  readonly pattern: Uint8Array
}

/** Who passes on the messages of one partition. */
interface Cover {
  readonly link: Link
  readonly term: number
  readonly revision: number
  /** The newest epoch of the partition in which it is known to do so. */
  epoch: number
}

export class Registration implements Subscribing {
  readonly id: number
  readonly region: RegionHandle
  readonly channel: string | undefined
  readonly pattern: Uint8Array
  readonly #services: RegistrationServices
  readonly #gap: () => void
  readonly #covers = new Map<number, Cover>()
  /** Nodes that may have the subscription. */
  readonly #asked = new Set<Link>()
  /** The newest term from which a message of a partition was taken. */
  readonly #terms = new Map<number, number>()
  /** The term of the first message that was taken from a partition before it was live. */
  readonly #earlyTerms = new Map<number, number>()
  /** Whether it was complete once. */
  #isLive = false
  /** Whether messages may have been lost that arrive again, and the application was not told. */
  #hasGap = false
  #isRenewing = false
  isClosed = false
  weight = 1
  revision = 0
  #clusterId = ''
  #regionId = -1
  #timer: Timer | undefined

  /** @param gap called when messages arrive again after some may have been lost */
  constructor(id: number, name: SubscribedName, services: RegistrationServices, gap: () => void) {
    this.id = id
    this.region = name.region
    this.channel = name.channel
    this.pattern = name.pattern
    this.#services = services
    this.#gap = gap
  }

  /** Registers it where it belongs. @throws CacheError when that was not possible in time */
  async begin(deadline: Deadline, watch: (call: SubscribeCall) => void): Promise<void> {
    await this.#cover(deadline, watch)
    this.#isLive = true
    // Until now, a gap matters only after a message: the application may take that one for the newest.
    this.#hasGap = [...this.#earlyTerms].some(
      ([partition, term]) => this.#covers.get(partition)?.term !== term,
    )
    this.#earlyTerms.clear()
    this.#tell()
  }

  /** Resolves once the nodes know. @throws CacheError if they were not reached in time; it then keeps trying */
  async setWeight(weight: number): Promise<void> {
    this.weight = weight
    this.revision++
    try {
      await this.#cover({ ...this.#services.deadline(undefined) })
    } finally {
      this.check()
    }
  }

  /** Whether messages may be missing at present, or some were and the application was not told. */
  get isInterrupted(): boolean {
    return this.#isLive && (this.#hasGap || !this.#isComplete())
  }

  /** The topology or a connection has changed. */
  check(): void {
    if (!this.#isLive || this.#isRenewing || this.isClosed) return
    if (this.#hasGap || !this.#isComplete()) void this.#renew()
  }

  streamLost(link: Link): void {
    if (this.#asked.delete(link)) this.#interruptEarly()
    for (const [partition, cover] of this.#covers) if (cover.link === link) this.#covers.delete(partition)
    this.check()
  }

  asking(link: Link): void {
    this.#asked.add(link)
  }

  covered(link: Link, terms: ReadonlyMap<number, number>, { partitions }: Topology, revision: number): void {
    for (const [partition, term] of terms) {
      const before = this.#covers.get(partition)
      if (before?.link !== link || before.term !== term) this.#hasGap = true
      const epoch: number = partitions[partition]?.partitionEpoch ?? 0
      this.#covers.set(partition, { link, term, epoch, revision })
    }
  }

  /** Whether to take a message. It belongs before those already taken if it is of an earlier term. */
  accepts(partition: number, term: number): boolean {
    const newest = this.#terms.get(partition) ?? 0
    if (term < newest) return false
    if (term > newest) this.#terms.set(partition, term)
    if (!this.#isLive && !this.#earlyTerms.has(partition)) this.#earlyTerms.set(partition, term)
    return true
  }

  /** Resolves once the nodes know, or can't be reached: then they notice by themselves. */
  async end(): Promise<void> {
    this.isClosed = true
    this.#timer?.cancel()
    await this.#leave([...this.#asked])
  }

  /** Registers it until every partition is covered by its present primary. */
  async #cover(deadline: Deadline, watch?: (call: SubscribeCall) => void): Promise<void> {
    const { router } = this.#services
    for (;;) {
      const missing = this.#missing()
      if (missing.length === 0 || this.isClosed) return
      const results = await Promise.allSettled(
        missing.map((partition) => {
          const call = new SubscribeCall(this, partition, deadline)
          watch?.(call)
          if (!call.settled) router.submit(call, 0)
          return call.promise
        }),
      )
      const failed = results.find((result) => result.status === 'rejected')
      if (failed !== undefined) throw failed.reason
    }
  }

  #isComplete(): boolean {
    try {
      return this.#missing().length === 0
    } catch {
      // The region does not exist at present.
      return false
    }
  }

  /** One partition for each primary that is to be asked. @throws CacheError UNKNOWN_REGION */
  #missing(): number[] {
    const { router } = this.#services
    const { topology } = router
    const byPrimary = new Map<Link | undefined, number>()
    for (const partition of this.#partitions()) {
      const primary = router.primaryOf(partition)
      const cover = this.#covers.get(partition)
      const epoch: number = topology.partitions[partition]?.partitionEpoch ?? 0
      // It may have served with an interruption if more than one change is unknown here.
      if (cover?.revision === this.revision && cover.link === primary && epoch <= cover.epoch + 1) {
        cover.epoch = Math.max(cover.epoch, epoch)
        continue
      }
      if (!byPrimary.has(primary)) byPrimary.set(primary, partition)
    }
    return [...byPrimary.values()]
  }

  /** The partitions to be covered. That of a channel is known from the first answer. */
  #partitions(): number[] {
    const { topology } = this.#services.router
    const { regionId } = this.region.record(topology)
    if (regionId !== this.#regionId || topology.clusterId !== this.#clusterId) {
      // The region or the cluster was replaced by another one of its name.
      this.#clusterId = topology.clusterId
      this.#regionId = regionId
      this.#covers.clear()
      this.#terms.clear()
      this.#interruptEarly()
    }
    if (this.channel !== undefined) return this.#covers.size === 0 ? [UNKNOWN] : [...this.#covers.keys()]
    const { firstPartition, partitionCount } = this.region.group(topology)
    return Array.from({ length: partitionCount }, (_, i) => firstPartition + i)
  }

  async #renew(): Promise<void> {
    this.#isRenewing = true
    for (let attempt = 0; !this.isClosed; attempt++) {
      try {
        const { deadlineMs, timeoutMs } = this.#services.deadline(undefined)
        await this.#cover({ deadlineMs, timeoutMs })
        break
      } catch (error) {
        const { code, node } = toCacheError(error)
        // A node that says so is about to stop.
        if (code === 'CLOSED' && node === undefined) break
        // Other partitions may be away for long.
        this.#tell()
        await this.#rest(attempt)
      }
    }
    this.#isRenewing = false
    if (this.isClosed) return
    this.#tell()
    const inUse = new Set([...this.#covers.values()].map((cover) => cover.link))
    void this.#leave([...this.#asked].filter((link) => !inUse.has(link)))
  }

  /** Messages may be missing after those that were taken before it is live. */
  #interruptEarly(): void {
    for (const partition of this.#earlyTerms.keys()) this.#earlyTerms.set(partition, INTERRUPTED)
  }

  #tell(): void {
    if (!this.#hasGap || this.isClosed) return
    this.#hasGap = false
    this.#gap()
  }

  #rest(attempt: number): Promise<void> {
    const { scheduler, random } = this.#services
    return new Promise((resolve) => {
      this.#timer = scheduler.after(backoffMs(RETRY, attempt, random), resolve)
    })
  }

  async #leave(links: readonly Link[]): Promise<void> {
    const { router } = this.#services
    await Promise.allSettled(
      links.map((link) => {
        this.#asked.delete(link)
        if (link.isDown) return undefined
        const { deadlineMs, timeoutMs } = this.#services.deadline(undefined)
        const call = new UnsubscribeCall(link, this.id, { deadlineMs, timeoutMs })
        router.submit(call, 0)
        return call.promise
      }),
    )
  }
}
