/** Tunes V8 for a process that runs nothing but a node or a proxy. That changes the whole process, so only commands switch it on. */

import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { collectWith } from './received-bytes.ts'
import { IS_NODE } from './runtime.ts'

/** The headroom must exceed the bytes between two collections and the young generation, or V8 begins to mark anyway. */
const HEADROOM_PERCENT = 150

const invocations = (maglev: number, turbofan: number): string =>
  `--invocation-count-for-maglev=${maglev} --invocation-count-for-turbofan=${turbofan}`

/**
 * The thresholds for each major version of Node.js. V8 prints an error for a flag that it does not know, so versions that were
 * not measured keep their defaults. `node --print-flag-values` shows the standard values, which can differ from `--v8-options`.
 */
const THRESHOLDS: Readonly<Record<number, { readonly standard: string; readonly lowered: string }>> = {
  20: { standard: '--interrupt-budget=67584', lowered: '--interrupt-budget=16000' },
  22: { standard: invocations(400, 3000), lowered: invocations(30, 1000) },
  24: { standard: invocations(400, 10_000), lowered: invocations(30, 1000) },
}
/** Longer than the time between two steps of a failover or rebalance. */
const PAUSE_MS = 3000

/** Undefined until `optimizeSooner` is called. */
let thresholds: (typeof THRESHOLDS)[number] | undefined
let pause: NodeJS.Timeout | undefined

/** A call passes many small functions. With V8's own thresholds, they are optimized only after tens of thousands of calls. */
export function optimizeSooner(): void {
  if (!IS_NODE) return
  thresholds = THRESHOLDS[Number.parseInt(process.versions.node, 10)]
  if (thresholds !== undefined) setFlagsFromString(thresholds.lowered)
  // Node.js defines these globals as accessors, which optimized code has to call at each use.
  for (const name of ['Buffer', 'performance', 'process'] as const)
    Object.defineProperty(globalThis, name, { value: globalThis[name], writable: true })
}

/**
 * Returns to V8's own thresholds for some seconds. A failover, rebalance or stop runs much code for a short time, and compiling
 * that would take the cores from the calls. It does nothing without `optimizeSooner`, so an embedded node may call it too.
 */
export function pauseEarlyOptimization(): void {
  if (thresholds === undefined) return
  setFlagsFromString(thresholds.standard)
  clearTimeout(pause)
  pause = setTimeout(setFlagsFromString, PAUSE_MS, thresholds.lowered).unref()
}

/** V8 lets a heap grow to four times its live size. A proxy with full buffers would then exceed the memory that it is said to need. */
export function limitHeapGrowth(): void {
  if (IS_NODE) setFlagsFromString('--heap-growing-percent=100')
}

/**
 * Keeps received messages from starting collections of the whole heap.
 *
 * Stored entries, and requests that are copied, get new memory outside the heap. V8 collects the whole heap for every 64 MiB of that,
 * and before Node.js 24 for every 8 MiB. With values of some kilobytes, full collections would take a tenth to a fifth of
 * the node's time. A collection of the young generation frees the same buffers in a millisecond.
 */
export function collectYoungOften(): void {
  setFlagsFromString(`--heap-growing-percent=${HEADROOM_PERCENT}`)
  setFlagsFromString('--expose-gc')
  // Only a new context gets the function. If a release of Node.js ignores the flag, the node is merely slower.
  const gc: unknown = runInNewContext('globalThis.gc')
  if (typeof gc === 'function') collectWith(() => gc({ type: 'minor' }))
}
