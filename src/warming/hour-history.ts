/**
 * The read history of one hour of the day. For each key, it records the recent days on which the key was read during
 * that hour. A set of days is a bit mask in which bit 0 is the newest day. Adding a day only sets bits, so processes
 * may add their reads in any order, and more than once.
 *
 * The probability that a key will be read on a Monday, for example, is estimated as the fraction of recent Mondays on
 * which it was read. The fraction over all days is mixed in with the weight of one more Monday. A daily pattern is thus
 * detected after two days, and a weekly pattern after two weeks. Days are ignored if no process was recording, or if
 * they precede the key's first read.
 */

export interface HourHistory {
  /** The day that bit 0 of the masks represents, in days since 1970 in local time. */
  readonly day: number
  /** A bit mask of the days on which some process was recording reads. */
  readonly observed: number
  readonly keys: readonly string[]
  /** A bit mask for each element of `keys`, with the days on which that key was read. */
  readonly days: readonly number[]
}

export interface HistoryLimits {
  readonly windowDays: number
  readonly keysMax: number
}

export const WINDOW_DAYS_MAX = 28
const SAME_WEEKDAY = (1 << 7) | (1 << 14) | (1 << 21) | (1 << 28)
/** This is added to the number of observed days, so that a read on a single day does not give a probability of 1. */
const DOUBT_DAYS = 0.5
/**
 * The factor by which the weight of a read decays per day. Weights decide which keys stay in a full history. With this
 * factor, a key read weekly outweighs a key read only today.
 */
const DECAY = 0.95

/** Validates a stored history. A missing or malformed value gives an empty history. */
export function historyOf(stored: unknown): HourHistory {
  const { day, observed, keys, days }: Partial<HourHistory> = stored ?? {}
  if (typeof day === 'number' && typeof observed === 'number' && Array.isArray(keys) && Array.isArray(days))
    return { day, observed, keys, days }
  return { day: 0, observed: 0, keys: [], days: [] }
}

/**
 * Returns the history with the keys that were read on `day` added. If not all new keys fit, keys earlier in `read` are
 * preferred.
 */
export function withDay(
  history: HourHistory,
  day: number,
  read: Iterable<string>,
  { windowDays, keysMax }: HistoryLimits,
): HourHistory {
  // Discard a history that is dated far in the future. A process with a wrong clock has written it, and processes with
  // correct clocks could not add their reads to it.
  const newest = history.day - day >= windowDays ? day : Math.max(history.day, day)
  const window = 2 ** windowDays - 1
  const age = newest - history.day
  const bit = 1 << (newest - day)
  const table = new Map<string, number>()
  for (const [i, key] of history.keys.entries()) table.set(key, aged(history.days[i] ?? 0, age) & window)
  for (const key of read) table.set(key, (table.get(key) ?? 0) | bit)
  let rows = [...table].filter(([, days]) => days !== 0)
  if (rows.length > keysMax) {
    const weighed = rows.map((row) => ({ row, weight: weightOf(row[1]) }))
    weighed.sort((a, b) => b.weight - a.weight)
    rows = weighed.slice(0, keysMax).map(({ row }) => row)
  }
  return {
    day: newest,
    observed: (aged(history.observed, age) & window) | bit,
    keys: rows.map(([key]) => key),
    days: rows.map(([, days]) => days),
  }
}

/** Returns the keys whose probability of being read on `day` is at least `threshold`. */
export function likelyKeys(
  history: HourHistory,
  day: number,
  windowDays: number,
  threshold: number,
): string[] {
  const age = day - history.day
  const observed = aged(history.observed, age) & ((2 ** windowDays - 1) << 1)
  return history.keys.filter((_, i) => {
    const read = aged(history.days[i] ?? 0, age) & observed
    if (read === 0) return false
    const since = observed & (-1 >>> Math.clz32(read))
    const onAnyDay = count(read) / (count(since) + DOUBT_DAYS)
    return (count(read & SAME_WEEKDAY) + onAnyDay) / (count(since & SAME_WEEKDAY) + 1) >= threshold
  })
}

/** Shifts a bit mask of days, so that its bit 0 represents a day that is `age` days later. */
function aged(days: number, age: number): number {
  return age < 0 || age > WINDOW_DAYS_MAX ? 0 : days << age
}

function count(days: number): number {
  let bits = 0
  for (let rest = days; rest !== 0; rest &= rest - 1) bits++
  return bits
}

function weightOf(days: number): number {
  let sum = 0
  for (let rest = days, weight = 1; rest !== 0; rest >>>= 1, weight *= DECAY) sum += (rest & 1) * weight
  return sum
}
