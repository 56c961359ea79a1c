/** Samples the memory of this process after allocations and garbage collections, and limits its garbage. */

import { constants, PerformanceObserver } from 'node:perf_hooks'
import type { Log } from '../../kernel/log.ts'
import { processFullBytes } from '../../kernel/memory/memory-account.ts'
import {
  type BufferAllocator,
  HEAP_ALLOCATOR,
  type ProcessMemory,
} from '../../kernel/memory/process-memory.ts'
import { allocationListeners, noteAllocated } from '../system/allocated-bytes.ts'
import { IS_NODE } from '../system/runtime.ts'
import { GarbageLimit } from './garbage-limit.ts'
import { loadNativeMemory, type NativeMemory } from './native-memory.ts'
import { memoryUsage, residentBytes } from './resident-memory.ts'
import { collect, limitCompilerQueue } from './v8-tuning.ts'

/** An estimate of the memory outside V8, for systems that do not report anonymous memory. */
const NATIVE_BYTES = 24 * 1024 * 1024
/**
 * Memory use counts as an emergency when it is this far above `processFullBytes`, the level at which the cache stops
 * growing. The margin is needed because a full cache may stay at that level in normal operation.
 */
const URGENT_EXCESS_BYTES = 2 * 1024 * 1024
/** While at least this much memory is free, the memory use of V8's compiler is not limited. */
const COMPILER_ROOM_BYTES = 64 * 1024 * 1024
/** The minimum time between two trims of malloc's heaps, in normal operation and when memory is critically short. */
const TRIM_MS = 500
const URGENT_TRIM_MS = 20
/** A process that uses less than half of its memory trims rarely, because each trimmed page costs a fault when it is reused. */
const RELAXED_TRIM_MS = 10_000

/**
 * The native memory that stopped nodes have left behind and that has not been garbage-collected yet. The next node to
 * start in this process frees this memory, which would otherwise count towards that node's memory limit.
 */
const closedMemories: WeakRef<NativeMemory>[] = []

export class SystemMemory implements ProcessMemory {
  readonly allocator: BufferAllocator
  readonly #native: NativeMemory | undefined
  /** Whether the memory of the process can only be estimated, for lack of the native allocator or the kernel's figure. */
  readonly #isEstimated: boolean
  readonly #urgentBytes: number
  readonly #garbage: GarbageLimit | undefined
  #collections: PerformanceObserver | undefined
  #listener: ((bytes: number) => void) | undefined
  #trimmedMs = 0
  #busyMs = 0

  constructor(limitBytes: number, log: Log) {
    this.#native = IS_NODE && process.platform === 'linux' ? nativeMemory(log) : undefined
    this.#isEstimated = this.#native === undefined || residentBytes() === undefined
    if (this.#native !== undefined && this.#isEstimated)
      log.warn(
        'the process may exceed memory.limit, because this system (such as gVisor) does not report its anonymous memory, and the node can only estimate it: leave more memory beside the node',
      )
    for (const closed of closedMemories.splice(0)) closed.deref()?.freeAll()
    this.allocator = this.#native ?? HEAP_ALLOCATOR
    this.#urgentBytes = processFullBytes(limitBytes) + URGENT_EXCESS_BYTES
    this.#garbage = IS_NODE ? new GarbageLimit(limitBytes) : undefined
  }

  watch(listener: (bytes: number) => void, onPause?: (startMs: number, endMs: number) => void): void {
    this.#listener = listener
    if (!IS_NODE) return
    allocationListeners.add(this.#onActivity)
    this.#collections = new PerformanceObserver((list) => {
      for (const { startTime, duration } of list.getEntries()) onPause?.(startTime, startTime + duration)
      const kinds = list.getEntries().map((entry) => (Reflect.get(entry, 'detail') as { kind: number }).kind)
      if (kinds.includes(constants.NODE_PERFORMANCE_GC_MAJOR)) this.#garbage?.onFullCollection()
      this.#onActivity()
    })
    this.#collections.observe({ type: 'gc' })
  }

  sample(): void {
    let bytes = this.#measure()
    if (bytes === undefined) return
    if (IS_NODE && bytes > this.#urgentBytes - COMPILER_ROOM_BYTES) limitCompilerQueue()
    const isUrgent = bytes > this.#urgentBytes
    if (this.#trimIfDue(bytes)) bytes = this.#measure() ?? bytes
    this.#listener?.(bytes)
    // Measure the memory again before forcing an expensive garbage collection. The listener may just have released
    // enough spare memory to make the collection unnecessary.
    this.#garbage?.enforce(isUrgent && (this.#measure() ?? bytes) > this.#urgentBytes)
  }

  noteAllocated(bytes: number): void {
    noteAllocated(bytes)
  }

  collect(): void {
    if (IS_NODE) collect('full')
    // V8 frees the collected buffers on a background thread. Run a second collection to wait for that thread to finish.
    if (IS_NODE) collect('young')
    this.#native?.trim()
    this.sample()
  }

  close(): void {
    if (this.#native !== undefined) closedMemories.push(new WeakRef(this.#native))
    allocationListeners.delete(this.#onActivity)
    this.#collections?.disconnect()
  }

  readonly #onActivity = (): void => {
    this.#busyMs = performance.now()
    this.sample()
  }

  /** Returns undefined while the process has no free file descriptor. */
  #measure(): number | undefined {
    if (!this.#isEstimated) return residentBytes()
    const usage = memoryUsage()
    return usage && usage.heapTotal + usage.arrayBuffers + (this.#native?.usedBytes() ?? 0) + NATIVE_BYTES
  }

  #trimIfDue(bytes: number): boolean {
    const isUrgent = bytes > this.#urgentBytes
    const usualMs = 2 * bytes < this.#urgentBytes ? RELAXED_TRIM_MS : TRIM_MS
    const nowMs = performance.now()
    const isIdle = this.#trimmedMs > this.#busyMs + TRIM_MS && !isUrgent
    if (this.#native === undefined || isIdle) return false
    if (nowMs - this.#trimmedMs < (isUrgent ? URGENT_TRIM_MS : usualMs)) return false
    this.#native.trim()
    this.#trimmedMs = performance.now()
    return true
  }
}

function nativeMemory(log: Log): NativeMemory | undefined {
  try {
    return loadNativeMemory()
  } catch (error) {
    log.warn(
      'the process may exceed memory.limit, because the package koffi could not be loaded: install ringcache with its optional dependencies, and outside any bundle',
      { reason: String(error) },
    )
    return undefined
  }
}
