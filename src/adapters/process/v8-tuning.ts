/**
 * Tunes V8 for a process that runs nothing but a node or a proxy. Only the `ringcache` commands change V8's settings
 * permanently, so an application that embeds a node keeps its own settings.
 */

import { getHeapStatistics, setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { freeBuffer } from '../../kernel/memory/free-buffer.ts'
import { IS_NODE } from '../system/runtime.ts'

/**
 * The percentage by which V8 may grow the heap before it starts a full collection by itself. V8 starts one early if
 * this headroom is smaller than the young generation and the bytes allocated between two collections, so the value must
 * be generous.
 */
const HEADROOM_PERCENT = 150

const calls = (maglev: number, turbofan: number, afterNewType = 500): string =>
  `--invocation-count-for-maglev=${maglev} --invocation-count-for-turbofan=${turbofan} --minimum-invocations-after-ic-update=${afterNewType}`

/**
 * The V8 flags that set the optimization thresholds, for each major version of Node.js. Versions that are not listed
 * keep their defaults, because V8 prints an error for an unknown flag. To find the `standard` values, run `node
 * --print-flag-values`; `--v8-options` may show different values.
 */
const THRESHOLDS: Readonly<Record<number, Readonly<Record<'standard' | 'starting' | 'settled', string>>>> = {
  26: { standard: calls(400, 16_000), starting: calls(30, 1000), settled: calls(30, 250, 100) },
}
const IS_MEASURED = Number.parseInt(process.versions.node, 10) in THRESHOLDS
/**
 * How long a call of `delayOptimization` stays in effect. The time is longer than the pause between two steps of a
 * failover or rebalance, so V8 does not resume eager optimization between the steps.
 */
const SETTLED_AFTER_MS = 3000
/**
 * The time for which `pauseOptimization` suspends V8's optimizing compilers. The time is long enough for this node to
 * take over another node's partitions.
 */
const PAUSE_MS = 750
const COMPILER_BYTES_MAX = 8 * 1024 * 1024
const CATCH_UP_MS = 100

/**
 * The thresholds for this Node.js version, or undefined until `optimizeSooner` is called. Until then,
 * `delayOptimization` and `pauseOptimization` do nothing, so an embedded node can safely call them.
 */
let thresholds: (typeof THRESHOLDS)[number] | undefined
let pause: NodeJS.Timeout | undefined
let settling: NodeJS.Timeout | undefined

/**
 * Lowers V8's optimization thresholds. A cache call runs through many small functions, which V8 would by default
 * optimize only after tens of thousands of calls.
 */
export function optimizeSooner(): void {
  if (!IS_NODE) return
  thresholds = THRESHOLDS[Number.parseInt(process.versions.node, 10)]
  delayOptimization('starting')
  // Turn these globals into data properties. Node.js defines them as accessors, which optimized code has to call at
  // each use.
  for (const name of ['Buffer', 'performance', 'process'] as const)
    Object.defineProperty(globalThis, name, { value: globalThis[name], writable: true })
}

/**
 * Makes V8 less eager to optimize functions for a few seconds, by applying the thresholds of `level`. Afterwards, the
 * thresholds for steady operation (`settled`) apply. Optimizing would not pay off during startup and rebalancing, whose
 * code runs only briefly.
 */
export function delayOptimization(level: 'starting' | 'standard'): void {
  if (thresholds === undefined) return
  setFlagsFromString(thresholds[level])
  clearTimeout(settling)
  settling = setTimeout(setFlagsFromString, SETTLED_AFTER_MS, thresholds.settled).unref()
}

/**
 * Briefly suspends V8's optimizing compilers while this node takes over partitions from another node. Compiling the
 * takeover code would take as long as running it, and would delay the waiting client calls. Code that is already
 * optimized stays in use.
 */
export function pauseOptimization(): void {
  pauseFor(PAUSE_MS)
}

/**
 * Briefly stops new optimizations if V8's compile queue takes too much memory, so that the compilers can catch up. This
 * happens when a new kind of work makes V8 discard much of its optimized code at once.
 */
export function limitCompilerQueue(): void {
  if (pause === undefined && getHeapStatistics().malloced_memory > COMPILER_BYTES_MAX) pauseFor(CATCH_UP_MS)
}

function pauseFor(ms: number): void {
  if (thresholds === undefined) return
  // Pause the optimizing compilers with the filter `~`, which matches no function, and resume them with the filter `*`.
  // Toggling `--turbofan` instead could enable a compiler that the user has disabled.
  setFlagsFromString('--turbo-filter=~ --maglev-filter=~')
  clearTimeout(pause)
  pause = setTimeout(() => {
    pause = undefined
    setFlagsFromString('--turbo-filter=* --maglev-filter=*')
  }, ms).unref()
}

/**
 * Limits the heap to twice its live size. By default V8 allows four times the live size, so a proxy with full buffers
 * would exceed its documented memory requirement.
 */
export function limitHeapGrowth(): void {
  if (IS_NODE) setFlagsFromString('--heap-growing-percent=100')
}

/**
 * Whether V8's young generation may currently grow. The value is undefined unless `sizeHeapForNode` has taken control
 * of the young generation.
 */
let mayYoungGenerationGrow: boolean | undefined
let gc: ((options?: { type: 'minor' }) => void) | undefined

/**
 * Raises V8's own threshold for starting a full collection, so that garbage-limit.ts controls the size of the heap.
 */
export function sizeHeapForNode(): void {
  if (!IS_NODE) return
  setFlagsFromString(`--heap-growing-percent=${HEADROOM_PERCENT}`)
  // Optimized code assumes that no ArrayBuffer was ever detached, but a node frees buffers that way in a burst. V8 would
  // then discard most of its code, and take up to 50 MB to compile it again just when memory is shortest.
  freeBuffer(new ArrayBuffer(1))
  if (!IS_MEASURED) return
  // Allow only one compilation at a time, because each takes several MiB.
  setFlagsFromString('--concurrent-turbofan-max-threads=1')
  mayYoungGenerationGrow = true
  letYoungGenerationGrow(false)
}

/**
 * Allows or stops the growth of the young generation by setting its growth factor. V8 reads `--max-semi-space-size`
 * only at startup, but reads the factor whenever the generation grows.
 */
export function letYoungGenerationGrow(mayGrow: boolean): void {
  if (mayYoungGenerationGrow === undefined || mayYoungGenerationGrow === mayGrow) return
  mayYoungGenerationGrow = mayGrow
  setFlagsFromString(`--semi-space-growth-factor=${mayGrow ? 2 : 1}`)
}

/** Collects garbage. `incremental` collects the young generation, and has V8 begin to mark the whole heap. */
export function collect(kind: 'young' | 'incremental' | 'full'): void {
  if (gc === undefined) {
    setFlagsFromString('--expose-gc')
    // Fetch `gc` from a new context, because `--expose-gc` does not affect existing contexts.
    gc = runInNewContext('globalThis.gc ?? (() => {})')
  }
  // Start incremental marking by briefly lowering its trigger, which is a percentage of the heap's headroom. V8 checks
  // the trigger after each collection of the young generation.
  const startsMarking = kind === 'incremental' && IS_MEASURED
  if (startsMarking) setFlagsFromString('--incremental-marking-hard-trigger=1')
  if (kind === 'full') gc?.()
  else gc?.({ type: 'minor' })
  if (startsMarking) setFlagsFromString('--incremental-marking-hard-trigger=0')
}
