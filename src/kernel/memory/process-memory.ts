/** The interface through which a node that runs in its own process measures and manages the process's memory. */

/** Allocates the large buffers that hold entries and log records. */
export interface BufferAllocator {
  /** Returns a view of a whole buffer that is filled with zeros. */
  allocate(bytes: number): Uint8Array
  /** Frees a buffer that `allocate` returned. No view of the buffer may be used afterwards. */
  free(buffer: Uint8Array): void
}

export interface ProcessMemory {
  readonly allocator: BufferAllocator
  /**
   * Calls the listener with the memory usage of the process and its children, whenever it may have changed
   * significantly.
   * @param onPause called after each garbage collection with its monotonic start and end
   */
  watch(listener: (bytes: number) => void, onPause?: (startMs: number, endMs: number) => void): void
  /** Takes a sample now. The node calls this periodically, because memory also changes while it is idle. */
  sample(): void
  /** Counts temporary buffers that no adapter sees, so that a sample follows before much garbage has built up. */
  noteAllocated(bytes: number): void
  /**
   * Runs a full garbage collection, and then measures the memory usage. The collection pauses the node for some tens of
   * milliseconds.
   */
  collect(): void
  close(): void
}

/** Allocates ordinary buffers, which the garbage collector frees. */
export const HEAP_ALLOCATOR: BufferAllocator = { allocate: (bytes) => new Uint8Array(bytes), free: () => {} }

const MIB = 1024 * 1024

/** Returns the maximum size of V8's young generation. The result is a power of two, because V8 grows it by doubling. */
export function youngGenerationBytes(limitBytes: number): number {
  return (limitBytes < 384 * MIB ? 8 : limitBytes < 1536 * MIB ? 16 : 32) * MIB
}
