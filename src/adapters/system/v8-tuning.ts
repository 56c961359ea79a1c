/** Tunes V8 for a process that runs nothing but a node or a proxy. That changes the whole process, so only commands switch it on. */

import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { collectWith } from './received-bytes.ts'
import { IS_NODE } from './runtime.ts'

/** The headroom must exceed the bytes between two collections and the young generation, or V8 begins to mark anyway. */
const HEADROOM_PERCENT = 150

const budget = (bytes: number): string => `--interrupt-budget=${bytes}`
const calls = (maglev: number, turbofan: number, afterNewType = 500): string =>
  `--invocation-count-for-maglev=${maglev} --invocation-count-for-turbofan=${turbofan} --minimum-invocations-after-ic-update=${afterNewType}`

/**
 * The thresholds for each major version of Node.js. V8 prints an error for a flag that it does not know, so versions that were
 * not measured keep their defaults. `node --print-flag-values` shows the standard values, which can differ from `--v8-options`.
 */
const THRESHOLDS: Readonly<Record<number, Readonly<Record<'standard' | 'starting' | 'settled', string>>>> = {
  20: { standard: budget(67_584), starting: budget(16_000), settled: budget(16_000) },
  22: { standard: calls(400, 3000), starting: calls(30, 1000), settled: calls(30, 1000) },
  24: { standard: calls(400, 10_000), starting: calls(30, 1000), settled: calls(30, 250, 100) },
}
/** Longer than the time between two steps of a failover or rebalance. */
const SETTLED_AFTER_MS = 3000
/** Longer than the takeover of a node's partitions. */
const PAUSE_MS = 750

/** Undefined until `optimizeSooner` is called. Until then, delays and pauses do nothing, so an embedded node may ask for them. */
let thresholds: (typeof THRESHOLDS)[number] | undefined
let pause: NodeJS.Timeout | undefined
let settling: NodeJS.Timeout | undefined

/** A call passes many small functions. With V8's own thresholds, they are optimized only after tens of thousands of calls. */
export function optimizeSooner(): void {
  if (!IS_NODE) return
  thresholds = THRESHOLDS[Number.parseInt(process.versions.node, 10)]
  delayOptimization('starting')
  // Node.js defines these globals as accessors, which optimized code has to call at each use.
  for (const name of ['Buffer', 'performance', 'process'] as const)
    Object.defineProperty(globalThis, name, { value: globalThis[name], writable: true })
}

/** Uses this level for some seconds, and then `settled`. A start or rebalance runs much code too briefly to compile it. */
export function delayOptimization(level: 'starting' | 'standard'): void {
  if (thresholds === undefined) return
  setFlagsFromString(thresholds[level])
  clearTimeout(settling)
  settling = setTimeout(setFlagsFromString, SETTLED_AFTER_MS, thresholds.settled).unref()
}

/** Calls wait for a takeover, and compiling its code would take as long as running it. Optimized code stays in use. */
export function pauseOptimization(): void {
  if (thresholds === undefined) return
  // The filter `~` matches no function. Unlike `--turbofan`, the filter `*` cannot enable a compiler that the user has disabled.
  setFlagsFromString('--turbo-filter=~ --maglev-filter=~')
  clearTimeout(pause)
  pause = setTimeout(setFlagsFromString, PAUSE_MS, '--turbo-filter=* --maglev-filter=*').unref()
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
