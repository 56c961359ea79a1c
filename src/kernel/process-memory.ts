/** The port through which a node that has a process to itself measures and manages the memory of that process. */

/** Allocates the large buffers that hold entries and log records. */
export interface BufferAllocator {
  /** Returns a view of a whole buffer that is filled with zeros. */
  allocate(bytes: number): Uint8Array
  /** Takes back a result of `allocate`. No view of the buffer may be used afterwards. */
  free(buffer: Uint8Array): void
}

export interface ProcessMemory {
  readonly allocator: BufferAllocator
  /** Passes the bytes that the process and its children use to the listener, whenever they may have changed much. */
  watch(listener: (bytes: number) => void): void
  /** Takes a sample now. The node calls this periodically, because memory also changes while it is idle. */
  sample(): void
  /** Frees all garbage, which stops the node for some tens of milliseconds, and takes a sample. */
  collect(): void
  close(): void
}

/** Allocates ordinary buffers, which the garbage collector frees. */
export const HEAP_ALLOCATOR: BufferAllocator = { allocate: (bytes) => new Uint8Array(bytes), free: () => {} }

const MIB = 1024 * 1024

/** The size to which V8's young generation may grow. V8 doubles that size, so it is a power of two. */
export function youngGenerationBytes(limitBytes: number): number {
  return (limitBytes < 384 * MIB ? 8 : limitBytes < 1536 * MIB ? 16 : 32) * MIB
}
