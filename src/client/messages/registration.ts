/**
 * Keeps one subscription registered at the primaries of its partitions. A channel has one partition, and a pattern
 * needs all partitions of the region. The subscription is live once its first registration is complete.
 *
 * A term is an uninterrupted period in which a node is a partition's primary. When the term or the stream to the node
 * ends, messages may be lost, which is called a gap. continuity.ts tells when none were. The client registers again before it reports the gap, so that
 * every message after the report arrives (R82). An unreachable partition delays the report by one timeout.
 *
 * A message that arrives late from an earlier term is dropped, so that each channel stays in order (R81).
 */

import { toCacheError } from '../../kernel/errors.ts'
import type { Random } from '../../kernel/random.ts'
import type { Scheduler, Timer } from '../../kernel/scheduler.ts'
import { type Backoff, backoffMs } from '../../kernel/timing/backoff.ts'
import type { Topology } from '../../topology/topology.ts'
import type { CallServices, Deadline } from '../calls/call.ts'
import { submitCall } from '../calls/call.ts'
import { DescribedCall } from '../calls/described-call.ts'
import type { Link } from '../calls/pending.ts'
import type { RegionHandle } from '../calls/target.ts'
import { Continuity } from './continuity.ts'
import type { Term } from './message-calls.ts'
import { describeSubscribe, describeUnsubscribe, type SubscriptionState } from './message-calls.ts'

/** Stands for a channel's partition until the first answer names it. */
const UNKNOWN_PARTITION = -1
/** A value in `#earlyTerms` that matches no real term, and so forces a gap to be reported. */
const INTERRUPTED_TERM = -1
const RETRY: Backoff = { firstMs: 20, maxMs: 1000 }

export interface RegistrationServices extends CallServices {
  readonly scheduler: Scheduler
  readonly random: Random
  /** Set for the client that feeds gRPC streams, which would hold a copy of a large message for each of them. */
  readonly skipsLargeMessages?: boolean
  /** The time limit of calls without a timeout of their own. */
  deadline(options: undefined): Deadline
}

/** The name that is subscribed to. */
export interface SubscribedName {
  readonly region: RegionHandle
  /** The channel, or undefined if the subscription is for a pattern. */
  readonly channel: string | undefined
  /** The encoded pattern, including the client's key prefix. */
  readonly pattern: Uint8Array
}

/** A node's confirmation that it covers a partition, which means that it forwards the partition's messages. */
interface Coverage {
  readonly link: Link
  readonly term: number
  readonly revision: number
  /** The newest partition epoch in which the node is known to forward the messages. */
  epoch: number
}

export class Registration implements SubscriptionState {
  readonly id: number
  readonly region: RegionHandle
  readonly channel: string | undefined
  readonly pattern: Uint8Array
  readonly #services: RegistrationServices
  readonly #onGap: () => void
  readonly #coverageByPartition = new Map<number, Coverage>()
  readonly #continuities = new Map<number, Continuity>()
  /** The former primaries that wait until this subscription is registered for a later term. */
  #endedTerms: { readonly link: Link; readonly partition: number; readonly term: number }[] = []
  /** The moves that are about to be reported in one call. */
  #moves: { readonly link: Link; readonly partitions: number[] } | undefined
  /** Nodes that may have the subscription. */
  readonly #contactedLinks = new Set<Link>()
  /** Maps each partition to the newest term from which a message was accepted. */
  readonly #newestTerms = new Map<number, number>()
  /** Maps each partition to the term of its first message, if that arrived before the subscription was live. */
  readonly #earlyTerms = new Map<number, number>()
  /** Whether the first registration has completed. */
  #isLive = false
  /** Whether delivery has resumed after a possible loss that has not been reported to the application yet. */
  #hasGap = false
  #isRenewing = false
  isClosed = false
  weight = 1
  revision = 0
  #clusterId = ''
  #regionId = -1
  #timer: Timer | undefined

  /** @param onGap called when messages arrive again after some may have been lost */
  constructor(id: number, name: SubscribedName, services: RegistrationServices, onGap: () => void) {
    this.id = id
    this.region = name.region
    this.channel = name.channel
    this.pattern = name.pattern
    this.#services = services
    this.#onGap = onGap
  }

  /** Registers the subscription for the first time. @throws CacheError if that was not possible in time */
  async begin(deadline: Deadline, signal: AbortSignal | undefined): Promise<void> {
    await this.#coverAllPartitions(deadline, signal)
    this.#isLive = true
    // A gap during the first registration is reported only if a message arrived before the gap. The application would
    // otherwise mistake that message for the newest.
    this.#hasGap = [...this.#earlyTerms].some(
      ([partition, term]) => this.#coverageByPartition.get(partition)?.term !== term,
    )
    this.#earlyTerms.clear()
    this.#reportGap()
  }

  /**
   * Sets the number of subscribers that this subscription counts as, and resolves once the nodes know it.
   * @throws CacheError if they were not reached in time. The attempts then continue in the background.
   */
  async setWeight(weight: number, deadline: Deadline): Promise<void> {
    this.weight = weight
    this.revision++
    try {
      await this.#coverAllPartitions({ ...deadline })
    } finally {
      this.check()
    }
  }

  /** Whether delivery is interrupted now, or an earlier gap has not been reported yet. */
  get isInterrupted(): boolean {
    return (
      this.#isLive &&
      (this.#hasGap ||
        !this.#isComplete() ||
        [...this.#continuities.values()].some(({ isUndecided }) => isUndecided))
    )
  }

  get takesPieces(): boolean {
    return this.#services.skipsLargeMessages !== true
  }

  /** Registers again if necessary. Called when the topology or a connection has changed. */
  check(): void {
    if (!this.#isLive || this.#isRenewing || this.isClosed) return
    if (this.#hasGap || !this.#isComplete()) void this.#renew()
  }

  streamLost(link: Link): void {
    if (this.#contactedLinks.delete(link)) this.#markEarlyGaps()
    for (const [partition, cover] of this.#coverageByPartition)
      if (cover.link === link) this.#coverageByPartition.delete(partition)
    for (const continuity of this.#continuities.values()) continuity.streamLost(link)
    this.#endedTerms = this.#endedTerms.filter((ended) => ended.link !== link)
    this.check()
  }

  onSubscribeSend(link: Link): void {
    this.#contactedLinks.add(link)
  }

  onSubscribeConfirmed(
    link: Link,
    terms: ReadonlyMap<number, Term>,
    { partitions }: Topology,
    revision: number,
  ): void {
    for (const [partition, { term, isHeld }] of terms) {
      const before = this.#coverageByPartition.get(partition)
      // The answer of a former primary may arrive after that of its successor.
      if (
        before !== undefined &&
        before.term > term &&
        before.link === this.#services.router.primaryOf(partition) &&
        before.link !== link
      )
        continue
      if (before?.link !== link || before.term !== term) {
        const continuity = this.#continuities.getOrInsertComputed(
          partition,
          () => new Continuity(this.#isLive ? 0 : term),
        )
        if (continuity.registered(link, term, isHeld)) this.#hasGap = true
      }
      const epoch: number = partitions[partition]?.partitionEpoch ?? 0
      this.#coverageByPartition.set(partition, { link, term, epoch, revision })
    }
    this.#endedTerms = this.#endedTerms.filter(
      (ended) => !this.#reportMove(ended.link, ended.partition, ended.term),
    )
  }

  onTermEnded(link: Link, partition: number, term: number, lastEpoch: number): void {
    this.#continuities.get(partition)?.ended(link, term, lastEpoch)
    if (!this.#reportMove(link, partition, term)) this.#endedTerms.push({ link, partition, term })
  }

  onTermOpened(link: Link, partition: number, term: number, earlierEpoch: number): void {
    const coverage = this.#coverageByPartition.get(partition)
    const isRegistered = coverage?.link === link && coverage.term === term
    const continuity = this.#continuities.getOrInsertComputed(partition, () => new Continuity(0))
    if (continuity.opened(link, term, earlierEpoch, isRegistered)) this.#hasGap = true
    // Renewing a complete registration only reports the gap, and ends the subscription at the former primary.
    if (this.#isLive && !this.#isRenewing && (this.#hasGap || this.channel !== undefined)) void this.#renew()
  }

  /** Whether to deliver a message. A message of an earlier term is refused, because it would be out of order. */
  accepts(partition: number, term: number): boolean {
    const newest = this.#newestTerms.get(partition) ?? 0
    if (term < newest) return false
    if (term > newest) this.#newestTerms.set(partition, term)
    if (!this.#isLive && !this.#earlyTerms.has(partition)) this.#earlyTerms.set(partition, term)
    return true
  }

  /** Unsubscribes at all nodes. Failures are ignored, because a node drops the subscription when the stream ends. */
  async end(): Promise<void> {
    this.isClosed = true
    this.#timer?.cancel()
    await this.#unsubscribe([...this.#contactedLinks])
  }

  /** Sends SUBSCRIBE until every partition is covered by its current primary. */
  async #coverAllPartitions(deadline: Deadline, signal?: AbortSignal): Promise<void> {
    for (;;) {
      const missing = this.#uncoveredPartitions()
      if (missing.length === 0 || this.isClosed) return
      const results = await Promise.allSettled(
        missing.map((partition) =>
          submitCall(this.#services, new DescribedCall(deadline, describeSubscribe(this, partition)), signal),
        ),
      )
      const failed = results.find((result) => result.status === 'rejected')
      if (failed !== undefined) throw failed.reason
    }
  }

  #isComplete(): boolean {
    try {
      return this.#uncoveredPartitions().length === 0
    } catch {
      // The region does not exist at present.
      return false
    }
  }

  /**
   * Returns one uncovered partition per primary, because a node answers for all its partitions at once.
   * @throws CacheError UNKNOWN_REGION
   */
  #uncoveredPartitions(): number[] {
    const { router } = this.#services
    const { topology } = router
    const byPrimary = new Map<Link | undefined, number>()
    for (const partition of this.#partitions()) {
      const primary = router.primaryOf(partition)
      const coverage = this.#coverageByPartition.get(partition)
      const epoch: number = topology.partitions[partition]?.partitionEpoch ?? 0
      // If this client skipped an epoch, another node may have been primary in between, so the node is asked again.
      if (coverage?.revision === this.revision && coverage.link === primary && epoch <= coverage.epoch + 1) {
        coverage.epoch = Math.max(coverage.epoch, epoch)
        continue
      }
      if (!byPrimary.has(primary)) byPrimary.set(primary, partition)
    }
    return [...byPrimary.values()]
  }

  /** Returns the partitions to cover. A channel's partition is known only after the first answer. */
  #partitions(): number[] {
    const { topology } = this.#services.router
    const { regionId } = this.region.record(topology)
    if (regionId !== this.#regionId || topology.clusterId !== this.#clusterId) {
      // The region or the cluster was replaced by another one of its name.
      this.#clusterId = topology.clusterId
      this.#regionId = regionId
      this.#coverageByPartition.clear()
      this.#newestTerms.clear()
      this.#continuities.clear()
      this.#endedTerms = []
      this.#markEarlyGaps()
    }
    if (this.channel !== undefined)
      return this.#coverageByPartition.size === 0
        ? [UNKNOWN_PARTITION]
        : [...this.#coverageByPartition.keys()]
    return this.region.partitions(topology)
  }

  async #renew(): Promise<void> {
    this.#isRenewing = true
    for (let attempt = 0; !this.isClosed; attempt++) {
      try {
        await this.#coverAllPartitions({ ...this.#services.deadline(undefined) })
        // The topology may have changed again while this function waited for its turn.
        if (this.#isComplete()) break
      } catch (error) {
        const { code, node } = toCacheError(error)
        // Give up only if this client is closed. CLOSED from a node means that the node is shutting down.
        if (code === 'CLOSED' && node === undefined) break
        // Report the gap of the recovered partitions now, because the others may stay unreachable for long.
        this.#reportGap()
        await this.#backOff(attempt)
      }
    }
    this.#isRenewing = false
    if (this.isClosed) return
    this.#reportGap()
    const inUse = new Set([...this.#coverageByPartition.values()].map((coverage) => coverage.link))
    for (const { source } of this.#continuities.values()) if (source !== undefined) inUse.add(source.link)
    void this.#unsubscribe([...this.#contactedLinks].filter((link) => !inUse.has(link)))
  }

  /** Tells a former primary that its successor need not wait. @returns false if it is too early for that */
  #reportMove(link: Link, partition: number, term: number): boolean {
    if ((this.#coverageByPartition.get(partition)?.term ?? term) <= term) return false
    if (this.#moves?.link === link) {
      this.#moves.partitions.push(partition)
      return true
    }
    const partitions = [partition]
    this.#moves = { link, partitions }
    this.#services.scheduler.endOfTurn(() => {
      this.#moves = undefined
      this.#sendUnsubscribe(link, partitions).catch(() => {})
    })
    return true
  }

  /** Notes a possible gap in each partition that delivered a message before the subscription was live. */
  #markEarlyGaps(): void {
    for (const partition of this.#earlyTerms.keys()) this.#earlyTerms.set(partition, INTERRUPTED_TERM)
  }

  #reportGap(): void {
    if (!this.#hasGap || this.isClosed) return
    this.#hasGap = false
    this.#onGap()
  }

  #backOff(attempt: number): Promise<void> {
    const { scheduler, random } = this.#services
    return new Promise((resolve) => {
      this.#timer = scheduler.after(backoffMs(RETRY, attempt, random), resolve)
    })
  }

  async #unsubscribe(links: readonly Link[]): Promise<void> {
    await Promise.allSettled(
      links.map((link) => {
        this.#contactedLinks.delete(link)
        return link.isDown ? undefined : this.#sendUnsubscribe(link)
      }),
    )
  }

  #sendUnsubscribe(link: Link, movedPartitions?: readonly number[]): Promise<void> {
    const description = describeUnsubscribe(link, this, movedPartitions)
    return submitCall(this.#services, new DescribedCall(this.#services.deadline(undefined), description))
  }
}
