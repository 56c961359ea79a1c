/**
 * What is known of one hour of the day: on which of the last days each key was read in it. The days are the bits of a
 * number, and bit 0 is the newest. Adding a day sets bits, so processes may add theirs in any order, and more than once.
 *
 * The chance that a key is read is its share of the same weekdays, with its share of all days as one more observation. So a
 * daily habit shows after two days, and one of a single weekday after two weeks. Only days count on which a process was
 * recording, from the key's first read on.
 */

export interface HourHistory {
  /** The day of bit 0, counted from 1970 in local time. */
  readonly day: number
  /** The days on which a process was recording. */
  readonly observed: number
  readonly keys: readonly string[]
  /** For each key, the days on which it was read. */
  readonly days: readonly number[]
}

export interface HistoryLimits {
  readonly windowDays: number
  readonly keysMax: number
}

export const WINDOW_DAYS_MAX = 28
const SAME_WEEKDAY = (1 << 7) | (1 << 14) | (1 << 21) | (1 << 28)
/** Keeps a single day from looking like certainty. */
const DOUBT_DAYS = 0.5
/** The weight of a read per day of its age, when keys compete for room. A weekly key outweighs one that was read only today. */
const DECAY = 0.95

/** Anything else in the place of a history counts as none. */
export function historyOf(stored: unknown): HourHistory {
  const { day, observed, keys, days }: Partial<HourHistory> = stored ?? {}
  if (typeof day === 'number' && typeof observed === 'number' && Array.isArray(keys) && Array.isArray(days))
    return { day, observed, keys, days }
  return { day: 0, observed: 0, keys: [], days: [] }
}

/** Adds the keys that were read on `day`. If there is no room for all, the earlier of these keys stay. */
export function withDay(
  history: HourHistory,
  day: number,
  read: Iterable<string>,
  { windowDays, keysMax }: HistoryLimits,
): HourHistory {
  // A history from far in the future is that of a wrong clock, and would block all others.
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

/** The keys whose chance to be read on `day` is at least `threshold`. */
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

/** The same days, seen `age` days later. */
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
