/**
 * Limits the size of writes to accepted TLS sockets, because a TLS socket permanently keeps buffers as large as its
 * largest write. Each socket gets an equal share of SHARED_BYTES, and a response that exceeds the share is split into
 * several writes.
 */

const SHARED_BYTES = 4 * 1024 * 1024
const PORTION_BYTES_MIN = 32 * 1024

/** Whatever writes to an accepted TLS socket of this process, for as long as that is open. */
export const tlsWriters: Set<object> = new Set()

export function tlsPortionBytes(): number {
  return Math.max(PORTION_BYTES_MIN, Math.floor(SHARED_BYTES / tlsWriters.size))
}
