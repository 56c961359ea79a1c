/**
 * Lists the keys of a partition in pages. The keys are divided into buckets by the highest bits of their hash, and a
 * page has whole buckets. Pages are filled one at a time and in slices, so other calls need not wait for them, and the
 * streams take turns. The position is a hash, so an entry that exists all the time is listed exactly once.
 */

import { type Engine, type EntryIndex, Freshness, HASH_END } from '../engine/engine.ts'
import { ByteWriter } from '../kernel/bytes.ts'
import type { Clock } from '../kernel/clock.ts'
import { CacheError, invalidArgument, toCacheError } from '../kernel/errors.ts'
import { Glob } from '../kernel/glob/glob.ts'
import { type BrokenRules, isRuleEnabled } from '../kernel/rule-switch.ts'
import { StreamSlice } from '../kernel/timing/stream-slice.ts'
import { STEP_MS_MIN } from '../kernel/timing/work-scheduler.ts'
import { isPresent } from '../replication/primary/entry-condition.ts'
import type { Replicator } from '../replication/replicator.ts'
import { Outcome } from '../replication/state/clients/outcome.ts'
import type { Replica } from '../replication/state/replicas/replica.ts'
import { May } from '../security/access.ts'
import { Flag, Operation, ReadCode } from '../wire/operations.ts'
import type { PlanePorts } from './feature-ports.ts'
import type { OperationContext } from './operation-context.ts'
import { ReplicaAccess, unknownRegion } from './replica-access.ts'

const SCAN_BYTES_MAX = 128 * 1024
/** After this time, a page ends with the current bucket, so that the pages of other scans get their turn. */
const SCAN_MS_MAX = 10
const PAGES_MAX = 16_384
const BUCKET_COUNT = 64
const BUCKET_HASHES = 2 ** 26

interface Page {
  /** A copy of the request, because the stream reuses its own. */
  readonly op: Operation
  readonly outcome: Outcome
  readonly needsConfirmation: boolean
  isWanted(bytes: Uint8Array, start: number, end: number): boolean
  readonly replica: Replica
  nextHash: number
  count: number
  /** Undefined while the page waits for its turn. */
  begunMs: number | undefined
}

export interface ScanRequestsPorts {
  readonly features: PlanePorts
  readonly engine: Engine
  readonly replicator: Replicator
  readonly clock: Clock
  readonly nodeId: string
  readonly brokenRules?: BrokenRules | undefined
}

export class ScanRequests {
  readonly #ports: ScanRequestsPorts
  readonly #replicas: ReplicaAccess
  /** The waiting pages of each stream that has any, in the order of the streams' turns. */
  readonly #queues = new Map<object, Page[]>()
  #pageCount = 0
  readonly #slice: StreamSlice
  readonly #entries: EntryIndex[] = []
  /** The keys of the first page. */
  readonly #keys = new ByteWriter(4096)
  /** This is false only in tests that break the rule. */
  readonly #confirmsPages: boolean

  constructor(ports: ScanRequestsPorts) {
    this.#ports = ports
    this.#replicas = new ReplicaAccess(ports.replicator, ports.nodeId)
    this.#slice = new StreamSlice(ports.replicator.parts.work, 'scan', () => this.#run())
    this.#confirmsPages = isRuleEnabled(ports.brokenRules, 'scan-page-confirmed')
  }

  /** SCAN: returns whole buckets of one partition, from `op.bucket`, until they hold `op.bytesMax` bytes of keys. */
  execute({ op, body, requestId, sink, stream, timeoutMs, access }: OperationContext): void {
    const grants = access.keys(op.regionId)
    const { replicator, clock } = this.#ports
    this.#replicas.checkPartition(op)
    if (op.bucket >= BUCKET_COUNT) {
      throw invalidArgument(`bucket ${op.bucket}; a partition has buckets 0 to ${BUCKET_COUNT - 1}`)
    }
    const replica = this.#replicas.replicaForScan(op)
    if (replicator.region(op.regionId) === undefined) throw unknownRegion(op.regionId)
    if (this.#pageCount >= PAGES_MAX)
      throw new CacheError(
        'OVERLOADED',
        `${PAGES_MAX} pages of scans wait at this node: run fewer scans at a time`,
      )
    const pattern = new Uint8Array(body.subarray(op.patternStart, op.patternEnd))
    let glob: Glob | undefined
    const isWanted: Page['isWanted'] = (bytes, start, end) => {
      glob ??= new Glob(pattern, 0, pattern.length)
      return glob.matches(bytes, start, end) && grants?.allow(May.read, bytes, start, end) !== false
    }
    // A client that scans in order to delete relies on the page being complete, so the page waits until a quorum has
    // confirmed this primary (R124).
    const needsConfirmation =
      (op.flags & Flag.stale) !== 0 && op.readKind === ReadCode.linearizable && this.#confirmsPages
    const pageSink =
      needsConfirmation && this.#replicas.isCoherent(op)
        ? this.#ports.features.clientCopies.delayWrite(sink, replica.partition, undefined)
        : sink
    const outcome = new Outcome(pageSink, requestId, op.opcode, clock.monotonicMs() + timeoutMs)
    const request = Object.assign(new Operation(), op, { partitionEpoch: replica.partitionEpoch })
    const nextHash = op.bucket * BUCKET_HASHES
    // The page counts with its full size, so that a client that reads no answers gets few pages.
    outcome.wait(pattern.length + Math.min(op.bytesMax, SCAN_BYTES_MAX))
    const pages = this.#queues.getOrInsert(stream, [])
    pages.push({
      op: request,
      outcome,
      needsConfirmation,
      isWanted,
      replica,
      nextHash,
      count: 0,
      begunMs: undefined,
    })
    if (++this.#pageCount === 1) this.#run()
  }

  #run(): void {
    const nowMs = this.#ports.clock.monotonicMs()
    const finishers: (() => void)[] = []
    this.#slice.begin(nowMs)
    for (const [stream, pages] of this.#queues) {
      const [page] = pages
      if (page === undefined || this.#slice.isOver) break
      const { outcome } = page
      try {
        if (!this.#fill(page, nowMs)) break
        finishers.push(this.#seal(page))
      } catch (error) {
        finishers.push(() => outcome.fail(toCacheError(error)))
      }
      pages.shift()
      this.#pageCount--
      // The loop visits a stream again that is added at the end of the map.
      this.#queues.delete(stream)
      if (pages.length > 0) this.#queues.set(stream, pages)
      this.#keys.clear()
    }
    // The pages are answered last, because an answer may start the client's next request.
    for (const finish of finishers) finish()
  }

  /** @returns whether the page is complete. Otherwise the slice is over. */
  #fill(page: Page, nowMs: number): boolean {
    const { op, replica, outcome } = page
    if (nowMs >= outcome.deadlineMs)
      throw new CacheError('TIMEOUT', 'the scan waited behind other scans: run fewer at a time')
    if (this.#replicas.replicaForScan(op) !== replica)
      throw new CacheError('STALE_EPOCH', 'the partition has moved')
    page.begunMs ??= nowMs
    const bytesMax =
      nowMs - page.begunMs >= SCAN_MS_MAX ? 0 : Math.min(Math.max(1, op.bytesMax), SCAN_BYTES_MAX)
    const fromHash = page.nextHash
    let isComplete = false
    while (!isComplete && !this.#slice.isOver) {
      this.#listEntries(page, replica.clock.nowMs(nowMs))
      isComplete =
        page.nextHash === HASH_END || (page.nextHash % BUCKET_HASHES === 0 && this.#keys.length >= bytesMax)
      if (isComplete || this.#entries.length > 0) this.#slice.check(STEP_MS_MIN)
    }
    if (op.flags & Flag.stale) this.#listLoads(page, fromHash)
    return isComplete
  }

  /** Lists the keys up to the end of a page of the index, or of the bucket. */
  #listEntries(page: Page, nowMs: number): void {
    const { engine } = this.#ports
    const { op, nextHash } = page
    const [entries, keys] = [this.#entries, this.#keys]
    const listsAll = (op.flags & Flag.stale) !== 0
    const bucketEnd = nextHash - (nextHash % BUCKET_HASHES) + BUCKET_HASHES
    entries.length = 0
    page.nextHash = engine.collectFrom(op.partition, nextHash, entries, bucketEnd)
    for (const entry of entries) {
      if (engine.regionId(entry) !== op.regionId) continue
      const lengthBeforeKey = keys.length
      keys.varint(engine.keyBytes(entry))
      const start = keys.length
      engine.copyKey(entry, keys)
      const isListed =
        page.isWanted(keys.bytes, start, keys.length) &&
        (listsAll ? engine.freshness(entry, nowMs) !== Freshness.gone : isPresent(engine, entry, nowMs)) &&
        engine.admits(entry, op.roles)
      if (isListed) page.count++
      else keys.length = lengthBeforeKey
    }
  }

  /** A scan that includes stale entries also lists the keys that are being loaded, so that they can be invalidated. */
  #listLoads(page: Page, fromHash: number): void {
    for (const { hash, key } of this.#ports.features.expectedKeys(page.op.partition, page.op.regionId)) {
      if (hash >>> 0 < fromHash || hash >>> 0 >= page.nextHash || !page.isWanted(key, 0, key.length)) continue
      this.#keys.blob(key)
      page.count++
    }
  }

  /** Encodes the page, and returns the function that answers with it. */
  #seal({ op, outcome, replica, needsConfirmation, nextHash, count }: Page): () => void {
    const w = new ByteWriter(16 + this.#keys.length)
    w.varint(nextHash / BUCKET_HASHES)
    w.varint(count)
    w.raw(this.#keys.bytes, 0, this.#keys.length)
    outcome.markReadOnlyAt(replica.lastSequence)
    outcome.payload = w.bytes.subarray(0, w.length)
    const { replicator, clock } = this.#ports
    return () => {
      if (needsConfirmation) replicator.reads.admit(replica, outcome)
      else if (this.#replicas.isDefaultRead(op))
        replicator.defaultReads.admit(replica, outcome, clock.monotonicMs())
      else outcome.complete()
    }
  }
}
