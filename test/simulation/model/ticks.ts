/**
 * The calls of a real client take time, and those of the model take none. So that both agree on what has expired, calls
 * are made only at the start of a tick, and every duration ends between the calls of two ticks.
 */

export const TICK_MS = 3625
/**
 * All calls of a tick end within this time. Every duration is this much longer than a whole number of ticks, as is the
 * default time to live of a loaded value. A time to live plus a grace period then also ends before a tick begins.
 */
export const CALLS_MS_MAX = 1000

export function durationMs(ticks: number): number {
  return ticks * TICK_MS + CALLS_MS_MAX
}

/** Returns a remaining time to live as it would be if calls took no time. `undefined` means that there is no expiry. */
export function roundToTick(remainingMs: number = Number.POSITIVE_INFINITY): number {
  if (remainingMs === 0 || remainingMs === Number.POSITIVE_INFINITY) return remainingMs
  const roundedMs = durationMs(Math.floor(remainingMs / TICK_MS))
  return Math.abs(remainingMs - roundedMs) < CALLS_MS_MAX ? roundedMs : remainingMs
}
