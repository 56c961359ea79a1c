/**
 * Times the operations of one stream from their arrival to their answer. This is the only place that samples them.
 *
 * No slow call is missed, though few read the clock: a plain read takes microseconds, so it is slow only if the last operation
 * of its frame is, which stands for it. Operations whose time depends on what is stored are timed one by one, and so are those
 * that wait for their answer. These refer to their key from a slot that is used again, so nothing is allocated or copied for a
 * call that is neither sampled nor slow.
 */

import { NO_ENTRY } from '../../engine/engine.ts'
import type { ErrorCode } from '../../kernel/errors.ts'
import { KEY_BYTES_MAX } from '../../kernel/key.ts'
import type { SlowCause } from '../../wire/admin-inspection.ts'
import { INLINE_VALUE_BYTES_MAX } from '../../wire/frames.ts'
import { specOf } from '../../wire/operation-specs.ts'
import { hasInlineValue, Opcode, type Operation } from '../../wire/operations.ts'
import type { DataPlane } from '../data-plane.ts'
import type { CallKind, CallMonitor } from './call-monitor.ts'
import { entryOf } from './key-lookup.ts'
import { RefusedWrites } from './refused-writes.ts'
import { SLOW_MS, type SlowEntry } from './slow-log.ts'

export interface CallTimerPorts {
  readonly monitor: CallMonitor
  readonly address: string
  /** The client's name, or else its host. */
  readonly name: string
  dataPlane(): DataPlane | undefined
}

/** V8 keeps an array of this size inside its heap. */
const KEY_BYTES_USUAL = 64
const SLOTS_MIN = 8
const SLOTS_MAX = 4096
/** The rate covers one to two of these. */
const RATE_MS = 5000
/** Moving a large value stalls the node, but not for so long. */
const LONG_STALL_MS = 250

/** After these a client turns to another node, as in each failover and rebalance. Its call has not failed. */
const REDIRECTS: ReadonlySet<ErrorCode> = new Set([
  'NOT_PRIMARY',
  'NO_ROLE',
  'STALE_EPOCH',
  'NOT_READY',
  'UNAVAILABLE',
  'CLOSED',
])
/** After these a client tries again, as long as its call has time. */
const RETRIED: ReadonlySet<ErrorCode> = new Set(['OVERLOADED', 'NOT_ENOUGH_REPLICAS', 'OUTCOME_UNKNOWN'])

const NAMES = new Map<number, string>(
  Object.entries(Opcode).map(([name, opcode]) => [opcode, name.replace('Uploaded', '')]),
)
const KINDS: readonly CallKind[] = Array.from({ length: 256 }, (_, opcode) => {
  const { kind } = specOf(opcode)
  if (kind === 'read' || kind === 'fetch') return 'read'
  return kind === 'write' || kind === 'uploaded-write' ? 'write' : 'other'
})

class Call {
  /** −1: the slot is free. */
  requestId = -1
  opcode = 0
  regionId = 0
  /** Of the id of a write, which its retries keep. 0: none. */
  counter = 0
  /** A copy, because the frame may be gone when the call is finished. */
  key: Uint8Array = new Uint8Array(KEY_BYTES_USUAL)
  /** 0: it has no valid key. */
  keyBytes = 0
  bytes = 0
  weight = 0
  arrivedMs = 0
  begunMs = 0
}

export class CallTimer {
  /** When the frame arrived whose operations run. */
  arrivedMs = 0
  readonly #ports: CallTimerPorts
  readonly #monitor: CallMonitor
  /** The last reading of the clock while operations run. */
  #readMs = 0
  readonly #present = new Call()
  /** Calls that wait for their answer, by the low bits of their request id. */
  #slots: (Call | undefined)[] = []
  /** The large value of the present operation. */
  #largeRequestId = -1
  #largeBytes = 0
  #largeSinceMs = 0
  readonly #lastSlow: Partial<Record<SlowCause, SlowEntry>> = {}
  readonly #refused = new RefusedWrites()
  #operations = 0
  #older: { readonly operations: number; readonly atMs: number }
  #newer: { readonly operations: number; readonly atMs: number }

  constructor(ports: CallTimerPorts) {
    this.#ports = ports
    this.#monitor = ports.monitor
    this.#older = { operations: 0, atMs: ports.monitor.clock.monotonicMs() }
    this.#newer = this.#older
  }

  /** Operations begin to run. */
  begin(nowMs: number): void {
    this.#readMs = nowMs
  }

  /** The present operation moves a large value, or one that waits does. @param sinceMs when its upload began */
  moves(requestId: number, bytes: number, sinceMs: number = this.arrivedMs): void {
    const call = this.#waiting(requestId)
    if (call !== undefined) {
      call.bytes = bytes
      return
    }
    this.#largeRequestId = requestId
    this.#largeBytes = bytes
    this.#largeSinceMs = sinceMs
  }

  /**
   * An operation was carried out, or refused.
   * @param waits whether `answered` follows
   * @param isLast whether it ends its frame
   */
  ran(
    op: Operation,
    body: Uint8Array,
    requestId: number,
    error: ErrorCode | undefined,
    waits: boolean,
    isLast: boolean,
  ): void {
    this.#operations++
    if (KINDS[op.opcode] === 'write' && !this.#refused.isEmpty) this.#refused.retried(op.counter)
    const weight = this.#monitor.sampler.next()
    const isPlain = weight === 0 && !waits && error === undefined
    if (isPlain && !specOf(op.opcode).isSlow && this.#largeBytes === 0) {
      if (!isLast) return
      const nowMs = this.#monitor.clock.monotonicMs()
      if (nowMs - this.arrivedMs < SLOW_MS) {
        this.#readMs = nowMs
        return
      }
    }
    if (this.#largeRequestId !== requestId) this.#largeBytes = 0
    if (error !== undefined) this.#monitor.refused(error)
    else if (weight > 0) this.#countKey(op, body, weight)
    const isPatient =
      waits &&
      (op.opcode === Opcode.lock ||
        op.opcode === Opcode.watch ||
        op.opcode === Opcode.feed ||
        op.opcode === Opcode.copy)
    const call = (waits && !isPatient ? this.#slot(requestId) : undefined) ?? this.#present
    this.#fill(call, op, body)
    if (call !== this.#present) {
      call.requestId = requestId
      call.weight = weight
      if (!specOf(op.opcode).isSlow) return
    }
    this.#readMs = this.#monitor.clock.monotonicMs()
    if (call !== this.#present) return
    call.weight = waits ? 0 : weight
    this.#finish(call, this.#readMs, error)
  }

  /** An operation that waited has its answer, or the last chunk of its value was sent. */
  answered(requestId: number, error?: ErrorCode): void {
    if (error !== undefined) this.#monitor.refused(error)
    const call = this.#take(requestId)
    if (call !== undefined) this.#finish(call, this.#monitor.clock.monotonicMs(), error)
  }

  /** The operation was cancelled, or has waited on purpose. */
  forget(requestId: number): void {
    this.#take(requestId)
  }

  perSecond(nowMs: number): number {
    return ((this.#operations - this.#older.operations) * 1000) / Math.max(1000, nowMs - this.#older.atMs)
  }

  /** The stream has ended, so no further attempts arrive. */
  close(): void {
    this.#countAbandoned(Number.POSITIVE_INFINITY)
  }

  sweep(nowMs: number): void {
    this.#countAbandoned(nowMs)
    if (nowMs - this.#newer.atMs < RATE_MS) return
    this.#older = this.#newer
    this.#newer = { operations: this.#operations, atMs: nowMs }
    if (this.#slots.every((call) => call === undefined || call.requestId < 0)) this.#slots = []
  }

  #countKey(op: Operation, body: Uint8Array, weight: number): void {
    const kind = KINDS[op.opcode]
    const plane = this.#ports.dataPlane()
    // A large value is asked for twice.
    const isRepeated = kind === 'read' && this.#largeBytes > 0
    if (kind === 'other' || !hasKey(op.opcode) || isRepeated || plane === undefined) return
    const requests = kind === 'read' ? 'reads' : 'writes'
    this.#monitor.requested(plane.engine, op, body, requests, weight, this.#ports.name)
  }

  #fill(call: Call, op: Operation, body: Uint8Array): void {
    const { opcode, keyStart, keyEnd } = op
    const isLarge = this.#largeBytes > 0
    call.opcode = opcode
    call.regionId = op.regionId
    call.counter = KINDS[opcode] === 'write' ? op.counter : 0
    const keyBytes = hasKey(opcode) && keyEnd - keyStart <= KEY_BYTES_MAX ? keyEnd - keyStart : 0
    if (keyBytes > call.key.length) call.key = new Uint8Array(2 * keyBytes)
    const { key } = call
    for (let i = 0; i < keyBytes; i++) key[i] = body[keyStart + i] as number
    call.keyBytes = keyBytes
    call.bytes = hasInlineValue(opcode) ? op.valueEnd - op.valueStart : this.#largeBytes
    call.arrivedMs = isLarge ? Math.min(this.#largeSinceMs, this.arrivedMs) : this.arrivedMs
    call.begunMs = this.#readMs
    this.#largeBytes = 0
  }

  /** A free slot. Undefined if too many calls wait: the one that has the slot is older, and so slower. */
  #slot(requestId: number): Call | undefined {
    for (;;) {
      const slots = this.#slots
      if (slots.length > 0) {
        const at = requestId & (slots.length - 1)
        const call = slots[at] ?? new Call()
        slots[at] = call
        if (call.requestId < 0) return call
        if (slots.length === SLOTS_MAX) return undefined
      }
      this.#slots = new Array<Call | undefined>(Math.max(SLOTS_MIN, 2 * slots.length)).fill(undefined)
      for (const call of slots)
        if (call !== undefined && call.requestId >= 0)
          this.#slots[call.requestId & (this.#slots.length - 1)] = call
    }
  }

  #waiting(requestId: number): Call | undefined {
    const slots = this.#slots
    const call = slots.length === 0 ? undefined : slots[requestId & (slots.length - 1)]
    return call?.requestId === requestId ? call : undefined
  }

  #take(requestId: number): Call | undefined {
    const call = this.#waiting(requestId)
    if (call !== undefined) call.requestId = -1
    return call
  }

  #finish(call: Call, nowMs: number, error: ErrorCode | undefined): void {
    const { regionId, opcode, weight } = call
    const durationMs = nowMs - call.arrivedMs
    if (weight > 0)
      this.#monitor.timed(
        { regionId, opcode, kind: KINDS[opcode] ?? 'other', durationMs, weight, error },
        nowMs,
      )
    if (durationMs >= SLOW_MS) this.#logSlow(call, nowMs, error)
    if (error !== undefined && !REDIRECTS.has(error)) this.#countError(call, nowMs, error)
  }

  #countError(call: Call, nowMs: number, error: ErrorCode): void {
    const { opcode, regionId, counter, key, keyBytes } = call
    const plane = this.#ports.dataPlane()
    if (KINDS[opcode] === 'other' || plane?.replicator.region(regionId) === undefined) return
    // Reads have no id, so their retries cannot be followed.
    if (RETRIED.has(error) && KINDS[opcode] === 'read') return
    if (RETRIED.has(error) && counter > 0) {
      const partition = keyBytes > 0 ? plane.replicator.locate(regionId, key, 0, keyBytes) : -1
      this.#refused.add(counter, { regionId, partition, refusedMs: nowMs })
    } else this.#monitor.failed(regionId)
  }

  #countAbandoned(nowMs: number): void {
    if (this.#refused.isEmpty) return
    const engine = this.#ports.dataPlane()?.engine
    // If the partition has another primary now, the client has turned to that one.
    for (const { regionId, partition } of this.#refused.takeAbandoned(nowMs))
      if (partition < 0 || (engine?.hasPartition(partition) && engine.isPrimary(partition)))
        this.#monitor.failed(regionId)
  }

  #logSlow(call: Call, nowMs: number, error: ErrorCode | undefined): void {
    const { clock, slowLog } = this.#monitor
    const { opcode, regionId } = call
    const durationMs = nowMs - call.arrivedMs
    const cause = this.#causeOf(call, nowMs)
    this.#lastSlow[cause] = slowLog.add(this.#lastSlow[cause], nowMs, durationMs, () => ({
      timeMs: Math.floor(clock.wallMs()),
      operation: NAMES.get(opcode) ?? '',
      regionId: specOf(opcode).subject === 'nothing' ? undefined : regionId,
      key: keyOf(call),
      bytes: call.bytes || (error === undefined ? this.#bytesRead(call) : 0),
      client: this.#ports.name,
      address: this.#ports.address,
      durationMs,
      cause,
      error: error ?? '',
    }))
  }

  #causeOf(call: Call, nowMs: number): SlowCause {
    const halfMs = (nowMs - call.arrivedMs) / 2
    const hasWaited = call !== this.#present
    const isOwn = nowMs - call.begunMs >= halfMs
    if (isOwn && !hasWaited && specOf(call.opcode).isSlow) return 'work'
    const stalledMs = this.#monitor.stalls.stalledMs(call.arrivedMs, nowMs)
    const isLarge = call.bytes > INLINE_VALUE_BYTES_MAX
    if (stalledMs >= halfMs && (!isLarge || stalledMs >= LONG_STALL_MS)) return 'stall'
    if (isLarge) return 'size'
    return isOwn && hasWaited ? 'replicas' : 'queue'
  }

  #bytesRead(call: Call): number {
    const [plane, key] = [this.#ports.dataPlane(), keyOf(call)]
    if (plane === undefined || key === undefined || KINDS[call.opcode] !== 'read') return 0
    const entry = entryOf(plane, call.regionId, key)
    return entry === NO_ENTRY ? 0 : plane.engine.valueBytes(entry)
  }
}

/** A copy. */
function keyOf({ key, keyBytes }: Call): Uint8Array | undefined {
  return keyBytes > 0 ? key.slice(0, keyBytes) : undefined
}

/** An atomic group names its first key. */
function hasKey(opcode: number): boolean {
  const { subject } = specOf(opcode)
  return subject === 'key' || subject === 'members'
}
