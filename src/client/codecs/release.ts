/**
 * Codecs leave their last result in fields, to avoid allocations. A large result is released soon, so that it does not
 * stay in memory until the next call.
 */

const RETAINED_BYTES_MAX = 64 * 1024

/** Runs `release` in a microtask if the value is large. That is safe, because callers use a result synchronously. */
export function releaseIfLarge(valueBytes: number, release: () => void): void {
  if (valueBytes > RETAINED_BYTES_MAX) void Promise.resolve().then(release)
}
