/**
 * Returns freed memory to Linux. Node.js has no function for that, so this module calls the C library through the
 * package koffi.
 *
 * An ordinary ArrayBuffer comes from malloc, which keeps freed memory unless it lies at the end of a heap. Evicting
 * entries would then not lower the memory of the process, and every burst of work would raise it permanently.
 *
 * Invariant: pages are unmapped only after their buffer has been garbage-collected. A view of a freed buffer reads
 * zeros, and cannot crash the process.
 */

import { createRequire } from 'node:module'
import { CacheError } from '../../kernel/errors.ts'
import type { BufferAllocator } from '../../kernel/memory/process-memory.ts'
import { noteAllocated } from '../system/allocated-bytes.ts'
import { IS_NODE } from '../system/runtime.ts'

export interface NativeMemory extends BufferAllocator {
  /** The total size of the buffers that are allocated and not freed. */
  usedBytes(): number
  /** Releases the free pages of malloc's heaps to the operating system. */
  trim(): void
  /** Frees all buffers that are still in use. */
  freeAll(): void
}

/** These constants of <sys/mman.h> and <malloc.h> are the same on all processors that koffi supports. */
const PROT_READ_WRITE = 0x3
const MAP_PRIVATE_ANONYMOUS = 0x22
const MAP_FAILED = -1
const MADV_DONTNEED = 4
const MADV_DONTFORK = 10
const MADV_NOHUGEPAGE = 15
const M_TRIM_THRESHOLD = -1
const M_MMAP_THRESHOLD = -3
const MADVISE = 'int madvise(void *, size_t, int)'
/**
 * The fixed value for malloc's trim and mmap thresholds. If they are not fixed, glibc keeps raising them, until each
 * thread's heap can hold 64 MiB of free memory that `malloc_trim` does not release.
 */
const THRESHOLD_BYTES = 2 * 1024 * 1024
/**
 * Freed buffers of this size are reused. The engine's segments and the chunks of the replication backlog have this
 * size.
 */
const REUSED_BYTES = 1024 * 1024

/**
 * Unmaps a buffer's pages once the buffer has been garbage-collected. The registry is at module level, because it must
 * outlive the node that allocated the buffers.
 */
const mappings = new FinalizationRegistry<{ readonly bytes: number; unmap(): void }>(({ bytes, unmap }) => {
  totalMappedBytes -= bytes
  unmap()
})
let totalMappedBytes = 0

/**
 * Returns the total size of the buffers allocated with `mmap`. V8 includes these bytes in its external memory, so
 * subtract them to get the memory that depends on garbage collection.
 */
export function mappedBytes(): number {
  return totalMappedBytes
}

/** @throws Error if koffi is not installed, or cannot be loaded */
export function loadNativeMemory(): NativeMemory {
  const koffi = loadKoffi()
  const libc = koffi.load(null)
  const mmap = libc.func('intptr_t mmap(void *, size_t, int, int, int, long)')
  const munmap = libc.func('int munmap(intptr_t, size_t)')
  const madvise = libc.func(MADVISE)
  /**
   * Freed buffers that are kept for reuse. Their pages have been released, so they occupy only address space. Reusing
   * them avoids garbage collections, which V8 triggers as new buffers are created.
   */
  const freed: Uint8Array[] = []
  const mapped = new Set<Uint8Array>()
  let usedBytes = 0
  return {
    usedBytes: () => usedBytes,
    allocate(bytes) {
      noteAllocated(bytes)
      if (bytes === REUSED_BYTES && freed.length > 0) {
        usedBytes += bytes
        return freed.pop() as Uint8Array
      }
      const address: number | bigint = mmap(null, bytes, PROT_READ_WRITE, MAP_PRIVATE_ANONYMOUS, -1, 0)
      if (address === MAP_FAILED)
        throw new CacheError('OVERLOADED', 'the system has no more memory for this node: lower memory.limit')
      const buffer = new Uint8Array(koffi.view(BigInt(address), bytes))
      mappings.register(buffer.buffer, { bytes, unmap: munmap.bind(undefined, address, bytes) })
      totalMappedBytes += bytes
      usedBytes += bytes
      // MADV_DONTFORK avoids copying the buffer's page tables when a child process starts. MADV_NOHUGEPAGE disables
      // huge pages, which would make freed buffers resident again.
      for (const advice of [MADV_DONTFORK, MADV_NOHUGEPAGE]) madvise(buffer, bytes, advice)
      mapped.add(buffer)
      return buffer
    },
    free(buffer) {
      usedBytes -= buffer.length
      if (madvise(buffer, buffer.length, MADV_DONTNEED) === 0 && buffer.length === REUSED_BYTES)
        freed.push(buffer)
      else mapped.delete(buffer)
    },
    freeAll() {
      for (const buffer of mapped) madvise(buffer, buffer.length, MADV_DONTNEED)
      mapped.clear()
    },
    trim: mallocTrim(libc),
  }
}

/**
 * Returns the pages of a WebAssembly memory that nothing uses any more. Node.js 26 would keep hundreds of megabytes of
 * such memories, and a forced garbage collection would pause the process.
 */
export function discardPages(memory: Uint8Array): void {
  if (!IS_NODE || process.platform !== 'linux') return
  try {
    loadKoffi().load(null).func(MADVISE)(memory, memory.length, MADV_DONTNEED)
  } catch {
    // Without koffi, the memory is left to the garbage collector.
  }
}

function loadKoffi(): typeof import('koffi') {
  return createRequire(import.meta.url)('koffi')
}

function mallocTrim(libc: ReturnType<typeof import('koffi').load>): () => void {
  try {
    const trim = libc.func('int malloc_trim(size_t)')
    const mallopt = libc.func('int mallopt(int, int)')
    for (const option of [M_TRIM_THRESHOLD, M_MMAP_THRESHOLD]) mallopt(option, THRESHOLD_BYTES)
    return () => void trim(0)
  } catch {
    // Skip trimming where these glibc functions are missing. musl's malloc releases memory by itself.
    return () => {}
  }
}
