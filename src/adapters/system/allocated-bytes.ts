/**
 * Tells a node when to sample its memory. Code that allocates many bytes outside the JavaScript heap reports them here,
 * so that a busy node samples often and an idle node is not woken. Without a node in the process, nothing happens.
 */

const BYTES_PER_SAMPLE = 1024 * 1024

/** The listeners that are called each time another MiB has been allocated. */
export const allocationListeners: Set<() => void> = new Set()
let allocatedBytes = 0
let isScheduled = false

export function noteAllocated(bytes: number): void {
  if (allocationListeners.size === 0) return
  allocatedBytes += bytes
  if (allocatedBytes < BYTES_PER_SAMPLE || isScheduled) return
  isScheduled = true
  // Notify the listeners after the current event-loop turn, when the temporary buffers allocated in this turn can be
  // garbage-collected too.
  setImmediate(notify)
}

/**
 * Counts network traffic as allocated memory, so that heavy traffic triggers memory measurements. Only an eighth of the
 * bytes is counted, because traffic usually passes through reused buffers and allocates little.
 */
export function noteTraffic(bytes: number): void {
  noteAllocated(bytes >>> 3)
}

function notify(): void {
  allocatedBytes = 0
  isScheduled = false
  for (const listener of allocationListeners) listener()
}
