/**
 * The interface for reading the time. Only adapters read the machine's clock, so that a whole cluster can run on
 * virtual time.
 */

export interface Clock {
  /** Milliseconds since an arbitrary origin. Never decreases and ignores clock adjustments. May be fractional. */
  monotonicMs(): number
  /** Milliseconds since the Unix epoch. May jump in either direction when the machine's clock is adjusted. */
  wallMs(): number
}
