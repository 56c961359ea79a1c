/** Implements the Clock port with the machine's clocks. */

import type { Clock } from '../../kernel/clock.ts'

export const systemClock: Clock = {
  monotonicMs: () => performance.now(),
  wallMs: () => Date.now(),
}

/** The wall time at which the monotonic clock was 0. */
export const timeOriginMs: number = performance.timeOrigin
