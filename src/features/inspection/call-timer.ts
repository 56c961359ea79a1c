/**
 * Times the operations of one stream from their arrival to their answer. This is the only place that samples them.
 *
 * Reading the clock for every operation would be costly, yet no slow call may be missed. A plain read takes
 * microseconds, so it is slow only if its whole frame is, and timing the frame's last operation is enough. Operations
 * that wait, or whose time depends on the stored data, are timed individually. The records of waiting calls are reused,
 * so a call normally allocates nothing.
 */

import { NO_ENTRY } from '../../engine/engine.ts'
import type { CacheError, ErrorCode } from '../../kernel/errors.ts'
import { KEY_BYTES_MAX } from '../../kernel/key.ts'
import type { DataPlane } from '../../server/data-plane.ts'
import type { CallObserver } from '../../server/feature-ports.ts'
import { INLINE_VALUE_BYTES_MAX } from '../../wire/frames.ts'
import { specOf } from '../../wire/operation-specs.ts'
import { hasInlineValue, Opcode, type Operation } from '../../wire/operations.ts'
import type { SlowCause } from '../../wire/services/admin-inspection.ts'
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

/** The initial size of a key buffer. V8 allocates typed arrays up to this size inside its heap, which is cheap. */
const KEY_BUFFER_BYTES = 64
const SLOTS_MIN = 8
const SLOTS_MAX = 4096
/** `perSecond` averages over one to two periods of this length. */
const RATE_PERIOD_MS = 5000
/**
 * The shortest event-loop stall that is reported as the cause of a slow call with a large value. For shorter stalls the
 * reported cause is the value's size, because transferring a large value itself stalls the node briefly.
 */
const LONG_STALL_MS = 250

/** Errors that send a client to another node, as in each failover and rebalance. They are not failed calls. */
const REDIRECT_ERRORS: ReadonlySet<ErrorCode> = new Set([
  'NOT_PRIMARY',
  'NO_ROLE',
  'STALE_EPOCH',
  'NOT_READY',
  'UNAVAILABLE',
  'CLOSED',
])
/** Errors that a client retries until its call times out. */
const RETRYABLE_ERRORS: ReadonlySet<ErrorCode> = new Set([
  'OVERLOADED',
  'NOT_ENOUGH_REPLICAS',
  'OUTCOME_UNKNOWN',
])

const NAME_BY_OPCODE = new Map<number, string>(
  Object.entries(Opcode).map(([name, opcode]) => [opcode, name.replace('Uploaded', '')]),
)
const KIND_BY_OPCODE: readonly CallKind[] = Array.from({ length: 256 }, (_, opcode) => {
  const { kind } = specOf(opcode)
  if (kind === 'read' || kind === 'fetch') return 'read'
  return kind === 'write' || kind === 'uploaded-write' ? 'write' : 'other'
})

class Call {
  requestId = 0
  opcode = 0
  regionId = 0
  /** The counter in a write's operation id, which is the same in its retries. It is 0 for other calls. */
  counter = 0
  /** A copy of the key, because the frame may be gone when the call is finished. */
  key: Uint8Array = new Uint8Array(KEY_BUFFER_BYTES)
  /** The length of the key, or 0 if the call has no valid key. */
  keyBytes = 0
  /** The size of the value. */
  bytes = 0
  /** How many calls this sample stands for, or 0 if the call is not sampled. */
  weight = 0
  arrivedMs = 0
  begunMs = 0
}

/** All streams share the unused records. Otherwise each would keep as many as its largest burst has needed. */
const spareCalls: Call[] = []

export class CallTimer implements CallObserver {
  /** The arrival time of the frame whose operations are running. */
  arrivedMs = 0
  readonly #ports: CallTimerPorts
  readonly #monitor: CallMonitor
  /** The last reading of the clock while operations run. */
  #lastClockMs = 0
  readonly #currentCall = new Call()
  /** Calls that wait for their answer, by the low bits of their request id. */
  #slots: (Call | undefined)[] = []
  /** The request id, the size and the start time of the large value that the current operation transfers. */
  #largeRequestId = -1
  #largeBytes = 0
  #largeSinceMs = 0
  readonly #lastSlowEntries: Partial<Record<SlowCause, SlowEntry>> = {}
  readonly #refusedWrites = new RefusedWrites()
  #operationCount = 0
  #olderCount: { readonly operations: number; readonly atMs: number }
  #newerCount: { readonly operations: number; readonly atMs: number }

  constructor(ports: CallTimerPorts) {
    this.#ports = ports
    this.#monitor = ports.monitor
    this.#olderCount = { operations: 0, atMs: ports.monitor.clock.monotonicMs() }
    this.#newerCount = this.#olderCount
  }

  recordArrival(nowMs: number): number {
    return this.#monitor.stallDetector.recordArrival(nowMs)
  }

  begin(nowMs: number): void {
    this.#lastClockMs = nowMs
  }

  recordLargeValue(requestId: number, bytes: number, sinceMs: number = this.arrivedMs): void {
    const call = this.#findWaitingCall(requestId)
    if (call !== undefined) {
      call.bytes = bytes
      return
    }
    this.#largeRequestId = requestId
    this.#largeBytes = bytes
    this.#largeSinceMs = sinceMs
  }

  onExecuted(
    op: Operation,
    body: Uint8Array,
    requestId: number,
    error: CacheError | undefined,
    waits: boolean,
    frameEndedMs?: number,
  ): void {
    this.#operationCount++
    if (KIND_BY_OPCODE[op.opcode] === 'write' && !this.#refusedWrites.isEmpty)
      this.#refusedWrites.onRetry(op.counter)
    const weight = this.#monitor.sampler.next()
    const isPlain = weight === 0 && !waits && error === undefined
    if (isPlain && !specOf(op.opcode).isSlow && this.#largeBytes === 0) {
      if (frameEndedMs === undefined) return
      if (frameEndedMs - this.arrivedMs < SLOW_MS) {
        this.#lastClockMs = frameEndedMs
        return
      }
    }
    if (this.#largeRequestId !== requestId) this.#largeBytes = 0
    if (error !== undefined) this.#monitor.recordRefusal(error, this.#ports.address)
    else if (weight > 0) this.#countKey(op, body, weight)
    const waitsOnPurpose =
      waits &&
      (op.opcode === Opcode.lock ||
        op.opcode === Opcode.watch ||
        op.opcode === Opcode.feed ||
        op.opcode === Opcode.copy)
    const call = (waits && !waitsOnPurpose ? this.#findFreeSlot(requestId) : undefined) ?? this.#currentCall
    this.#copyOperation(call, op, body)
    if (call !== this.#currentCall) {
      call.requestId = requestId
      call.weight = weight
      if (!specOf(op.opcode).isSlow) return
    }
    this.#lastClockMs = frameEndedMs ?? this.#monitor.clock.monotonicMs()
    if (call !== this.#currentCall) return
    call.weight = waits ? 0 : weight
    this.#finish(call, this.#lastClockMs, error?.code)
  }

  onAnswered(requestId: number, error?: CacheError): void {
    if (error !== undefined) this.#monitor.recordRefusal(error, this.#ports.address)
    const call = this.#takeWaitingCall(requestId)
    if (call !== undefined) this.#finish(call, this.#monitor.clock.monotonicMs(), error?.code)
  }

  forget(requestId: number): void {
    this.#takeWaitingCall(requestId)
  }

  perSecond(nowMs: number): number {
    return (
      ((this.#operationCount - this.#olderCount.operations) * 1000) /
      Math.max(1000, nowMs - this.#olderCount.atMs)
    )
  }

  /** Counts the refused writes as failed, because no retry can arrive after the stream has ended. */
  close(): void {
    this.#countAbandoned(Number.POSITIVE_INFINITY)
  }

  sweep(nowMs: number): void {
    this.#countAbandoned(nowMs)
    if (nowMs - this.#newerCount.atMs < RATE_PERIOD_MS) return
    this.#olderCount = this.#newerCount
    this.#newerCount = { operations: this.#operationCount, atMs: nowMs }
    if (this.#slots.every((call) => call === undefined)) this.#slots = []
  }

  #countKey(op: Operation, body: Uint8Array, weight: number): void {
    const kind = KIND_BY_OPCODE[op.opcode]
    const plane = this.#ports.dataPlane()
    // A client asks for a large value a second time on its bulk stream, and only the first request counts.
    const isRepeated = kind === 'read' && this.#largeBytes > 0
    if (kind === 'other' || !hasKey(op.opcode) || isRepeated || plane === undefined) return
    const requestKind = kind === 'read' ? 'reads' : 'writes'
    this.#monitor.recordKeyRequests(plane.engine, op, body, requestKind, weight, this.#ports.name)
  }

  #copyOperation(call: Call, op: Operation, body: Uint8Array): void {
    const { opcode, keyStart, keyEnd } = op
    const isLarge = this.#largeBytes > 0
    call.opcode = opcode
    call.regionId = op.regionId
    call.counter = KIND_BY_OPCODE[opcode] === 'write' ? op.counter : 0
    const keyBytes = hasKey(opcode) && keyEnd - keyStart <= KEY_BYTES_MAX ? keyEnd - keyStart : 0
    if (keyBytes > call.key.length) call.key = new Uint8Array(2 * keyBytes)
    const { key } = call
    for (let i = 0; i < keyBytes; i++) key[i] = body[keyStart + i] as number
    call.keyBytes = keyBytes
    call.bytes = hasInlineValue(opcode) ? op.valueEnd - op.valueStart : this.#largeBytes
    call.arrivedMs = isLarge ? Math.min(this.#largeSinceMs, this.arrivedMs) : this.arrivedMs
    call.begunMs = this.#lastClockMs
    this.#largeBytes = 0
  }

  /**
   * Returns a free slot, and grows the table if needed. If the slot is taken and the table cannot grow, it returns
   * undefined: the older call keeps the slot, because that call has waited longer.
   */
  #findFreeSlot(requestId: number): Call | undefined {
    for (;;) {
      const slots = this.#slots
      if (slots.length > 0) {
        const at = requestId & (slots.length - 1)
        if (slots[at] === undefined) {
          slots[at] = spareCalls.pop() ?? new Call()
          return slots[at]
        }
        if (slots.length === SLOTS_MAX) return undefined
      }
      this.#slots = new Array<Call | undefined>(Math.max(SLOTS_MIN, 2 * slots.length)).fill(undefined)
      for (const call of slots)
        if (call !== undefined) this.#slots[call.requestId & (this.#slots.length - 1)] = call
    }
  }

  #findWaitingCall(requestId: number): Call | undefined {
    const slots = this.#slots
    const call = slots.length === 0 ? undefined : slots[requestId & (slots.length - 1)]
    return call?.requestId === requestId ? call : undefined
  }

  /** The record is valid until the next call begins to wait. */
  #takeWaitingCall(requestId: number): Call | undefined {
    const call = this.#findWaitingCall(requestId)
    if (call === undefined) return undefined
    this.#slots[requestId & (this.#slots.length - 1)] = undefined
    if (spareCalls.length < SLOTS_MAX) spareCalls.push(call)
    return call
  }

  #finish(call: Call, nowMs: number, error: ErrorCode | undefined): void {
    const { regionId, opcode, weight } = call
    const durationMs = nowMs - call.arrivedMs
    if (weight > 0)
      this.#monitor.recordLatency(
        { regionId, opcode, kind: KIND_BY_OPCODE[opcode] ?? 'other', durationMs, weight, error },
        nowMs,
      )
    if (durationMs >= SLOW_MS) this.#logSlow(call, nowMs, error)
    if (error !== undefined && !REDIRECT_ERRORS.has(error)) this.#countError(call, nowMs, error)
  }

  #countError(call: Call, nowMs: number, error: ErrorCode): void {
    const { opcode, regionId, counter, key, keyBytes } = call
    const plane = this.#ports.dataPlane()
    if (KIND_BY_OPCODE[opcode] === 'other' || plane?.replicator.region(regionId) === undefined) return
    // Reads have no operation id by which to recognise a retry, so assume that the client retries them.
    if (RETRYABLE_ERRORS.has(error) && KIND_BY_OPCODE[opcode] === 'read') return
    if (RETRYABLE_ERRORS.has(error) && counter > 0) {
      const partition = keyBytes > 0 ? plane.replicator.locate(regionId, key, 0, keyBytes) : -1
      this.#refusedWrites.add(counter, { regionId, partition, refusedMs: nowMs })
    } else this.#monitor.recordFailure(regionId)
  }

  #countAbandoned(nowMs: number): void {
    if (this.#refusedWrites.isEmpty) return
    const engine = this.#ports.dataPlane()?.engine
    // If the partition has another primary now, the client has retried there, so the write does not count as failed.
    for (const { regionId, partition } of this.#refusedWrites.takeAbandoned(nowMs))
      if (partition < 0 || (engine?.hasPartition(partition) && engine.isPrimary(partition)))
        this.#monitor.recordFailure(regionId)
  }

  #logSlow(call: Call, nowMs: number, error: ErrorCode | undefined): void {
    const { clock, slowLog } = this.#monitor
    const { opcode, regionId } = call
    const durationMs = nowMs - call.arrivedMs
    const cause = this.#causeOf(call, nowMs)
    this.#lastSlowEntries[cause] = slowLog.add(this.#lastSlowEntries[cause], nowMs, durationMs, () => ({
      timeMs: Math.floor(clock.wallMs()),
      operation: NAME_BY_OPCODE.get(opcode) ?? '',
      regionId: specOf(opcode).subject === 'nothing' ? undefined : regionId,
      key: keyOf(call),
      bytes: call.bytes || (error === undefined ? this.#bytesRead(call) : 0),
      client: this.#ports.name,
      address: this.#ports.address,
      arrivedMs: call.arrivedMs,
      durationMs,
      cause,
      error: error ?? '',
    }))
  }

  #causeOf(call: Call, nowMs: number): SlowCause {
    const halfMs = (nowMs - call.arrivedMs) / 2
    const hasWaited = call !== this.#currentCall
    const isMostlyAfterStart = nowMs - call.begunMs >= halfMs
    if (isMostlyAfterStart && !hasWaited && specOf(call.opcode).isSlow) return 'work'
    const stalledMs = this.#monitor.stallDetector.stalledMs(call.arrivedMs, nowMs)
    const isLarge = call.bytes > INLINE_VALUE_BYTES_MAX
    if (stalledMs >= halfMs && (!isLarge || stalledMs >= LONG_STALL_MS)) return 'stall'
    if (isLarge) return 'size'
    if (!isMostlyAfterStart || !hasWaited) return 'queue'
    return specOf(call.opcode).kind === 'scan' ? 'work' : 'replicas'
  }

  #bytesRead(call: Call): number {
    const [plane, key] = [this.#ports.dataPlane(), keyOf(call)]
    if (plane === undefined || key === undefined || KIND_BY_OPCODE[call.opcode] !== 'read') return 0
    const entry = entryOf(plane, call.regionId, key)
    return entry === NO_ENTRY ? 0 : plane.engine.valueBytes(entry)
  }
}

/** Returns a copy of the call's key. */
function keyOf({ key, keyBytes }: Call): Uint8Array | undefined {
  return keyBytes > 0 ? key.slice(0, keyBytes) : undefined
}

/** Whether the operation names a key. For an atomic group, that is the key of its first member. */
function hasKey(opcode: number): boolean {
  const { subject } = specOf(opcode)
  return subject === 'key' || subject === 'members'
}
