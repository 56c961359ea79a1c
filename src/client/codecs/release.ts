/** Codecs leave their last value in fields, to allocate nothing. Callers use it at once, so a large one can go after that. */

const KEPT_BYTES_MAX = 64 * 1024

/** Runs `release` once the code that runs now has returned, if the value is large. */
export function releaseIfLarge(valueBytes: number, release: () => void): void {
  if (valueBytes > KEPT_BYTES_MAX) void Promise.resolve().then(release)
}
