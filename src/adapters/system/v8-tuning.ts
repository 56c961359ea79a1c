/** Tunes V8 for a process that runs nothing but a node or a proxy. Only commands change its settings for good. */

import { getHeapStatistics, setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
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
const IS_MEASURED = Number.parseInt(process.versions.node, 10) in THRESHOLDS
/** Longer than the time between two steps of a failover or rebalance. */
const SETTLED_AFTER_MS = 3000
/** Longer than the takeover of a node's partitions. */
const PAUSE_MS = 750
const COMPILER_BYTES_MAX = 8 * 1024 * 1024
const CATCH_UP_MS = 100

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
  pauseFor(PAUSE_MS)
}

/**
 * Lets the compilers catch up if their queue takes much memory. The first detached buffer, for example, makes V8 discard most of its
 * optimized code, and it then queues hundreds of functions, which take up to 50 MB.
 */
export function limitCompilerQueue(): void {
  if (pause === undefined && getHeapStatistics().malloced_memory > COMPILER_BYTES_MAX) pauseFor(CATCH_UP_MS)
}

function pauseFor(ms: number): void {
  if (thresholds === undefined) return
  // The filter `~` matches no function. Unlike `--turbofan`, the filter `*` cannot enable a compiler that the user has disabled.
  setFlagsFromString('--turbo-filter=~ --maglev-filter=~')
  clearTimeout(pause)
  pause = setTimeout(() => {
    pause = undefined
    setFlagsFromString('--turbo-filter=* --maglev-filter=*')
  }, ms).unref()
}

/** V8 lets a heap grow to four times its live size. A proxy with full buffers would then exceed the memory that it is said to need. */
export function limitHeapGrowth(): void {
  if (IS_NODE) setFlagsFromString('--heap-growing-percent=100')
}

/** Undefined unless `sizeHeapForNode` has taken control of the young generation. */
let mayYoungGenerationGrow: boolean | undefined
let gc: ((options?: { type: 'minor' }) => void) | undefined

/**
 * Leaves the size of the heap to garbage-limit.ts. With its own headroom, V8 before Node.js 24 would collect the whole
 * heap for every 8 MiB of new buffers, which takes a tenth to a fifth of the node's time.
 */
export function sizeHeapForNode(): void {
  if (!IS_NODE) return
  setFlagsFromString(`--heap-growing-percent=${HEADROOM_PERCENT}`)
  if (!IS_MEASURED) return
  // Each running compilation takes several MiB. Node.js 20 does not have this flag.
  if (!process.versions.node.startsWith('20.')) setFlagsFromString('--concurrent-turbofan-max-threads=1')
  mayYoungGenerationGrow = true
  letYoungGenerationGrow(false)
}

/** V8 reads `--max-semi-space-size` only at its start, but it reads the growth factor whenever it grows. */
export function letYoungGenerationGrow(mayGrow: boolean): void {
  if (mayYoungGenerationGrow === undefined || mayYoungGenerationGrow === mayGrow) return
  mayYoungGenerationGrow = mayGrow
  setFlagsFromString(`--semi-space-growth-factor=${mayGrow ? 2 : 1}`)
}

/** Collects garbage. `incremental` collects the young generation, and has V8 begin to mark the whole heap. */
export function collect(kind: 'young' | 'incremental' | 'full'): void {
  if (gc === undefined) {
    setFlagsFromString('--expose-gc')
    // Only a new context gets the function.
    gc = runInNewContext('globalThis.gc ?? (() => {})')
  }
  // V8 checks this trigger, a percentage of the heap's headroom, after each collection of the young generation.
  const startsMarking = kind === 'incremental' && IS_MEASURED
  if (startsMarking) setFlagsFromString('--incremental-marking-hard-trigger=1')
  if (kind === 'full') gc?.()
  else gc?.({ type: 'minor' })
  if (startsMarking) setFlagsFromString('--incremental-marking-hard-trigger=0')
}
