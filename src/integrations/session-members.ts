/**
 * Represents a session as the JSON text of each of its properties (members), and merges the changes of concurrent
 * requests.
 *
 * Each request works on the copy that it loaded. The request's changes are the members that differ between that copy
 * and the session at the end of the request. Only these changes are applied to the currently stored session, so
 * requests that change different members do not undo each other. If two requests change the same member, the later save
 * wins.
 *
 * The cookie is a special member, because every request renews its expiry. It counts as changed only if something other
 * than the expiry has changed.
 */

/** Maps each property of a session to its JSON text, in property order. Properties that JSON omits are absent. */
export type Members = ReadonlyMap<string, string>

export const NO_MEMBERS: Members = new Map()

/**
 * Two cookie lifetimes count as equal if they differ by at most this many milliseconds. The lifetime varies slightly
 * between requests, because express-session recomputes it from two clock readings.
 */
const LIFETIME_TOLERANCE_MS = 1000

/** The fields of a stored cookie that this module uses. */
interface StoredCookie {
  readonly originalMaxAge?: number | null
  readonly expires?: string | null
  readonly [attribute: string]: unknown
}

export function membersOf(session: object): Members {
  const members = new Map<string, string>()
  for (const [name, value] of Object.entries(session)) {
    const text: string | undefined = JSON.stringify(value)
    if (text !== undefined) members.set(name, text)
  }
  return members
}

export function textOf(members: Members): string {
  return `{${[...members].map(([name, text]) => `${JSON.stringify(name)}:${text}`).join(',')}}`
}

/** Applies a request's changes, which are the differences between `loaded` and `now`, to a copy of `stored`. */
export function mergeMembers(stored: Members, loaded: Members, now: Members, wallMs: number): Members {
  const merged = new Map(stored)
  for (const name of loaded.keys()) {
    if (!now.has(name)) merged.delete(name)
  }
  for (const [name, text] of now) {
    if (loaded.get(name) !== text) merged.set(name, text)
  }
  if (!stored.has('cookie') || cookieChanged(loaded, now)) return merged
  if (cookieChanged(stored, now) || (expiryOf(now) ?? Number.POSITIVE_INFINITY) <= wallMs)
    merged.set('cookie', renewedCookie(stored, wallMs))
  return merged
}

/** Whether the cookies differ in more than their expiry. */
export function cookieChanged(before: Members, after: Members): boolean {
  const { originalMaxAge: a, expires: _, ...one } = cookieOf(before)
  const { originalMaxAge: b, expires: __, ...other } = cookieOf(after)
  const sameLifetime =
    typeof a === 'number' && typeof b === 'number' ? Math.abs(a - b) <= LIFETIME_TOLERANCE_MS : a === b
  return !sameLifetime || JSON.stringify(one) !== JSON.stringify(other)
}

/**
 * Returns when the cookie expires, in milliseconds since 1970, or undefined if it lasts as long as the browser runs.
 */
export function expiryOf(members: Members): number | undefined {
  const { expires } = cookieOf(members)
  const ms = typeof expires === 'string' ? Date.parse(expires) : Number.NaN
  return Number.isNaN(ms) ? undefined : ms
}

/** Returns the full lifetime of the cookie in milliseconds, or undefined if it lasts as long as the browser runs. */
export function lifetimeOf(members: Members): number | undefined {
  return cookieOf(members).originalMaxAge ?? undefined
}

function renewedCookie(members: Members, wallMs: number): string {
  const cookie = cookieOf(members)
  const { originalMaxAge } = cookie
  if (typeof originalMaxAge !== 'number') return JSON.stringify(cookie)
  return JSON.stringify({ ...cookie, expires: new Date(wallMs + originalMaxAge) })
}

function cookieOf(members: Members): StoredCookie {
  const text = members.get('cookie')
  return text === undefined ? {} : (JSON.parse(text) as StoredCookie)
}
