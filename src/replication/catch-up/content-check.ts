/**
 * Compares everything that the replicas of a partition store, for `cluster verify`. The regular comparison of digests
 * covers only keys and versions, whereas this check includes the values. It reports differences and changes nothing.
 * The primary computes the checksum of a slice of entries, and asks each follower for its checksum of that slice. The
 * request travels in order with the log, so all replicas answer at the same log position without pausing writes.
 *
 * The check repairs nothing, because a wrong value under a correct version may have been copied to most replicas.
 */

import { crc32 } from 'node:zlib'
import type { Engine, EntryIndex } from '../../engine/engine.ts'
import { ByteWriter } from '../../kernel/bytes.ts'
import { CacheError } from '../../kernel/errors.ts'
import { within } from '../../kernel/timing/sleep.ts'
import type { NodeIndex } from '../../topology/topology.ts'
import { encodeVerified, encodeVerify, type Verified, type Verify } from '../../wire/peers/replica-frames.ts'
import type { LogShipping } from '../followers/log-shipping.ts'
import type { NodeState } from '../state/node-state.ts'
import { findSuspects } from '../state/replicas/digests.ts'

export interface ContentCheckParts extends NodeState {
  readonly shipping: LogShipping
}

interface Slice {
  /** The hash at which the next slice begins, or 2^32 after the last slice. */
  readonly nextHash: number
  readonly entries: number
  readonly checksum: string
}

export interface ComparedSlice extends Slice {
  readonly replicas: number
  /** The ids of the nodes that differ from the majority, or of all nodes if there is no majority. */
  readonly differing: readonly string[]
}

export const HASH_SPACE_SIZE: number = 2 ** 32
/** All replicas must end a slice at the same entry, so these limits are part of the protocol. */
const LONG_SLICE = { entries: 1024, bytes: 1024 * 1024 } as const
/** A slice is one step on each replica, so it is short while calls arrive. */
const SHORT_SLICE = { entries: 128, bytes: 128 * 1024 } as const
const ANSWER_TIMEOUT_MS = 2000

export class ContentCheck {
  readonly #parts: ContentCheckParts
  readonly #w: ByteWriter = new ByteWriter(1024)
  /** The handler of answers for each running call of `compare`, by the number of its question. */
  readonly #answerHandlers = new Map<number, (node: NodeIndex, checksum: string) => void>()
  #lastQuestionNumber = 0

  constructor(parts: ContentCheckParts) {
    this.#parts = parts
  }

  /**
   * Compares the slice that begins at `fromHash` on all replicas. It runs at the primary.
   * @throws CacheError UNAVAILABLE if a replica is not at the primary's log position
   */
  async compare(partition: number, fromHash: number): Promise<ComparedSlice> {
    const { replicas, shipping, scheduler, faults, work } = this.#parts
    const replica = replicas.get(partition)
    if (replica?.role !== 'primary') throw unavailable(partition, 'its primary is changing')
    const { partitionEpoch, lastSequence, members, self } = replica
    for (const { node } of members) shipping.peer(node)?.flush()
    if (members.some(({ state, sent }) => state !== 'replicating' || sent !== lastSequence))
      throw unavailable(partition, 'a replica is behind')
    const isShort = work.hasCalls
    const ownSlice = this.#checksumSlice(partition, fromHash, isShort)
    const checksums = new Map([[self, ownSlice.checksum]])
    const question = ++this.#lastQuestionNumber
    const allAnswered = new Promise<void>((resolve) => {
      this.#answerHandlers.set(question, (node, checksum) => {
        if (checksums.set(node, checksum).size > members.length) resolve()
      })
    })
    const verify = { partition, partitionEpoch, lastSequence, question, fromHash, isShort }
    for (const { node } of members) shipping.peer(node)?.send(encodeVerify(verify))
    if (members.length > 0) await within(scheduler, ANSWER_TIMEOUT_MS, allAnswered, () => {})
    this.#answerHandlers.delete(question)
    if (members.some(({ node }) => !checksums.get(node)))
      throw unavailable(partition, 'a replica is behind or does not answer')
    const suspectNodes = findSuspects(checksums)
    const differing =
      suspectNodes.length === 0 ? [] : faults.reportDifference(replica, suspectNodes, 'verify').nodeIds
    return { ...ownSlice, replicas: checksums.size, differing }
  }

  /** Builds a follower's answer. The checksum is empty if the follower is at another log position. */
  answer(from: NodeIndex, verify: Verify): Uint8Array {
    const { partition, question, fromHash, isShort } = verify
    const isAtSamePosition = this.#parts.replicas.get(partition)?.followsAt(from, verify) === true
    return encodeVerified({
      question,
      checksum: isAtSamePosition ? this.#checksumSlice(partition, fromHash, isShort).checksum : '',
    })
  }

  onAnswer(node: NodeIndex, { question, checksum }: Verified): void {
    this.#answerHandlers.get(question)?.(node, checksum)
  }

  /**
   * Computes the checksum of a slice. Replicas may order entries with the same hash differently, so a slice never ends
   * between them, and the checksums of the entries are added up.
   */
  #checksumSlice(partition: number, fromHash: number, isShort: boolean): Slice {
    const { engine } = this.#parts
    const limit = isShort ? SHORT_SLICE : LONG_SLICE
    let entries = 0
    let bytes = 0
    let sum = 0
    let lastHash = -1
    const endingAt = (nextHash: number): Slice => ({
      nextHash,
      entries,
      checksum: `${nextHash} ${entries} ${sum}`,
    })
    for (let hash = fromHash; hash < HASH_SPACE_SIZE;) {
      const page: EntryIndex[] = []
      hash = engine.collectFrom(partition, hash, page)
      for (const e of page.sort((a, b) => engine.hash(a) - engine.hash(b))) {
        const isFull = entries >= limit.entries || bytes >= limit.bytes
        if (isFull && engine.hash(e) !== lastHash) return endingAt(lastHash + 1)
        lastHash = engine.hash(e)
        entries++
        bytes += engine.valueBytes(e) + engine.tagsBytes(e)
        sum += checksumOf(engine, e, this.#w)
      }
    }
    return endingAt(HASH_SPACE_SIZE)
  }
}

function checksumOf(engine: Engine, e: EntryIndex, w: ByteWriter): number {
  w.clear()
  w.varint(engine.regionId(e))
  w.varint(engine.versionEpoch(e))
  w.uint48(engine.versionSequence(e))
  w.float64(engine.expiresAtMs(e))
  w.float64(engine.graceMs(e))
  // An entry without a recorded time to live has the checksum that nodes of earlier releases compute.
  if (engine.recordedTtlMs(e) > 0) w.varint(engine.recordedTtlMs(e))
  w.uint8(engine.codec(e))
  w.varint(engine.keyBytes(e))
  engine.copyKey(e, w)
  w.varint(engine.tagsBytes(e))
  engine.copyTags(e, w)
  const large = engine.largeValue(e)
  if (large === undefined) engine.copyValue(e, w)
  let checksum = crc32(w.bytes.subarray(0, w.length))
  for (const part of large?.views(0, large.totalBytes) ?? []) checksum = crc32(part, checksum)
  return checksum
}

function unavailable(partition: number, why: string): CacheError {
  return new CacheError(
    'UNAVAILABLE',
    `partition ${partition} cannot be compared, because ${why}: see \`ringcache cluster check\`, and try again`,
  )
}
