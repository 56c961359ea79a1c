/**
 * If a node runs in the client's process, a read can call that node synchronously instead of sending it a frame.
 *
 * - The node decides by the same rules as for a request. A read that it cannot answer at once is sent in a frame.
 * - A read overtakes no operation of this client in the same partition: while an operation is pending there, reads are
 *   sent behind it.
 * - An application that awaits one answer after the other stays in one turn of the event loop. Once a turn has lasted
 *   too long, reads are sent: the node answers those in the next turn (kernel/timing/loop-scheduler.ts).
 */

import { ByteReader, type ByteWriter } from '../../kernel/bytes.ts'
import type { Clock } from '../../kernel/clock.ts'
import { type CacheError, toCacheError } from '../../kernel/errors.ts'
import type { LocalNode } from '../../wire/local-node.ts'
import { Opcode, Operation } from '../../wire/operations.ts'
import { Status } from '../../wire/results.ts'
import { errorOfCall, withStackAbove } from '../calls/call-error.ts'
import type { Call, PendingBudget } from '../calls/pending.ts'
import type { RegionHandle, Target } from '../calls/target.ts'
import { KeyFetchNeeded } from '../codecs/late-value.ts'
import type { ValueCodec } from '../codecs/value-codec.ts'
import type { LoopTurns } from './loop-turns.ts'

/** A call whose operations only read one entry each. */
export interface ReadingCall extends Call {
  /**
   * Fills in the opcode and the flags.
   * @returns false if the operation needs more fields, such as tags, and so must be sent in a frame
   */
  describe(slot: number, op: Operation): boolean
  result(slot: number, status: number, r: ByteReader): void
}

export interface DirectReadsPorts {
  readonly node: LocalNode
  readonly clock: Clock
  readonly turns: LoopTurns
  readonly budget: PendingBudget
  readonly values: ValueCodec
}

export class DirectReads {
  readonly #ports: DirectReadsPorts
  readonly #op = new Operation()
  readonly #reader = new ByteReader(new Uint8Array(0))
  /** A Buffer view of the last result's memory, because text is decoded faster from a Buffer. */
  #buffer: Buffer = Buffer.alloc(0)
  #bytes: Uint8Array | undefined

  constructor(ports: DirectReadsPorts) {
    this.#ports = ports
  }

  /** Tries to answer the operation directly. Returns false, without any effect, if it has to be sent in a frame. */
  tryAnswer(call: Call, slot: number, target: Target): boolean {
    if (!isReadingCall(call) || call.link !== undefined || !call.describe(slot, this.#op)) return false
    const r = this.#readFromNode(target)
    if (r === undefined) return false
    call.result(slot, r.uint8(), r)
    return true
  }

  /**
   * Answers a `get` without options. This is the hottest path, so it creates no call object. It overwrites `target`.
   * @returns undefined if the read has to be sent in a frame
   */
  get(region: RegionHandle, key: string, readKind: number, target: Target): Promise<unknown> | undefined {
    try {
      target.setKey(region, key)
    } catch {
      // The caller falls back to an ordinary call, which reports the error.
      return undefined
    }
    this.#op.opcode = Opcode.get
    this.#op.flags = readKind << 2
    const r = this.#readFromNode(target)
    if (r === undefined) return undefined
    if (r.uint8() === Status.absent) return Promise.resolve(undefined)
    try {
      const codec = r.uint8()
      const length = r.varint()
      const start = r.skip(length)
      return Promise.resolve(
        this.#ports.values.decodeOrMiss(codec, r.bytes, start, start + length, region, key),
      )
    } catch (error) {
      const toCallError = (cause: unknown): CacheError =>
        errorOfCall(toCacheError(cause), { operation: 'get', key })
      if (error instanceof KeyFetchNeeded)
        return error.fetchKeyAndDecode().catch((cause) => Promise.reject(toCallError(cause)))
      const callError = toCallError(error)
      return Promise.reject(withStackAbove(callError, this.get))
    }
  }

  /**
   * Runs `#op` on the node. Returns a reader positioned at the result's status, or undefined if the read has to be
   * sent.
   */
  #readFromNode(target: Target): ByteReader | undefined {
    const { node, clock, budget, turns } = this.#ports
    if (budget.places?.isFree(target.partition, budget.count) !== true) return undefined
    const nowMs = clock.monotonicMs()
    if (turns.isTurnTooLong(nowMs)) return undefined
    const op = this.#op
    op.regionId = target.regionId
    op.partitionEpoch = target.partitionEpoch
    op.keyEnd = target.keyEnd
    const result = node.read(op, target.key, nowMs)
    if (result === undefined) return undefined
    const r = this.#readerOf(result)
    r.uint32()
    return r
  }

  #readerOf(result: ByteWriter): ByteReader {
    const { bytes, length } = result
    if (bytes !== this.#bytes) {
      this.#bytes = bytes
      this.#buffer = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength)
    }
    return this.#reader.reset(this.#buffer, 0, length)
  }
}

function isReadingCall(call: Call): call is ReadingCall {
  return 'describe' in call
}
