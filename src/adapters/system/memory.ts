/** Measures the memory of this process. */

import type { MemorySample } from '../../kernel/memory-account.ts'

/** Returns a function that takes a sample: the JavaScript heap and array buffers, including those of Buffers. */
export function processMemory(): () => MemorySample {
  let wasCollected = true
  // V8 finalizes an object only in a collection of the whole heap.
  const registry = new FinalizationRegistry<undefined>(() => {
    wasCollected = true
  })
  return () => {
    const { heapTotal, arrayBuffers } = process.memoryUsage()
    const sample = { bytes: heapTotal + arrayBuffers, wasCollected }
    if (wasCollected) registry.register({}, undefined)
    wasCollected = false
    return sample
  }
}
