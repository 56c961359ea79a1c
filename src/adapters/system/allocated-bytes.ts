/**
 * Tells a node when to sample its memory. Code that allocates many bytes outside the JavaScript heap reports them here,
 * so that a busy node samples often and an idle node is not woken. Without a node in the process, nothing happens.
 */

const BYTES_PER_SAMPLE = 1024 * 1024

/** The functions to call after each MiB. */
export const allocationListeners: Set<() => void> = new Set()
let allocatedBytes = 0
let isScheduled = false

export function noteAllocated(bytes: number): void {
  if (allocationListeners.size === 0) return
  allocatedBytes += bytes
  if (allocatedBytes < BYTES_PER_SAMPLE || isScheduled) return
  isScheduled = true
  // After this turn of the event loop, its buffers are garbage too.
  setImmediate(notify)
}

/** Reports bytes that usually pass through reused buffers. They count for an eighth, because samples cost time. */
export function noteTraffic(bytes: number): void {
  noteAllocated(bytes >>> 3)
}

function notify(): void {
  allocatedBytes = 0
  isScheduled = false
  for (const listener of allocationListeners) listener()
}
