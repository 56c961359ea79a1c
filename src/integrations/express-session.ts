/**
 * A session store for express-session and @fastify/session, with three guarantees:
 *
 * 1. A destroyed session never comes back. A request saves a session that it has loaded only if the session is still
 *    stored. `destroy` leaves a tombstone for an hour, which also blocks the first save of a new session if that save
 *    arrives after `destroy`.
 * 2. Concurrent requests lose no changes. Each save applies only its own request's changes (session-members.ts), on
 *    condition that the stored session has not changed since it was read. Otherwise the save is retried.
 * 3. The saves of one request take effect in order.
 *
 * If a slow request saves a session that is already gone, the save does nothing and reports no error.
 *
 * @fastify/session saves with `compareAndSet` instead, whose contract is to replace the whole session and to report
 * such a late save.
 */

import { Session, type SessionData, Store } from 'express-session'
import { systemClock } from '../adapters/system/clock.ts'
import type { Cache } from '../client/cache.ts'
import type { Entry } from '../client/operations/entry.ts'
import { parseTtlMs } from '../client/options/client-options.ts'
import { CacheError, invalidArgument, toCacheError } from '../kernel/errors.ts'
import type { Version } from '../kernel/ids.ts'
import { checkType, isOptionsObject, oneOf, refuseUnknown } from '../kernel/option-checks.ts'
import { isOutage } from '../kernel/timing/retrying.ts'
import type { Duration } from '../kernel/units.ts'
import { type CacheOrOptions, CacheSource, checkCacheOption } from './cache-source.ts'
import { checkedKey } from './key-checks.ts'
import { clearOwn, keysUnder, ownerMark } from './key-range.ts'
import {
  cookieChanged,
  expiryOf,
  lifetimeOf,
  type Members,
  membersOf,
  mergeMembers,
  NO_MEMBERS,
  textOf,
} from './session-members.ts'
import { timeToLive } from './time-to-live.ts'

/**
 * The tombstone that replaces a destroyed session. It is kept for `DESTROYED_TTL`, so that it outlasts requests that
 * are still running.
 */
const DESTROYED = 'null'
const DESTROYED_TTL = '1h'
/**
 * The maximum number of attempts of a save. An attempt fails if another request has saved the same session meanwhile.
 */
const SAVES_MAX = 1000
const NOT_A_SESSION = 'a session must be an object with a cookie'

export interface RingcacheStoreOptions {
  /** An open cache, or the options of `connect`. `close` does not close a cache that was passed in. */
  readonly cache: CacheOrOptions
  /** The prefix that is added to every session id to form its key. Default: `sess:`. */
  readonly prefix?: string
  /** Time to live of sessions whose cookie has no `maxAge`: milliseconds, or a string with a unit. Default `1d`. */
  readonly ttl?: Duration
  /**
   * How requests behave while the client is `disconnected`. With `fail` they get an error. With `skip` they have no
   * `req.session`, so pages that need no session keep working. Default: `fail`.
   */
  readonly whenDisconnected?: 'fail' | 'skip'
}

const OPTIONS: readonly (keyof RingcacheStoreOptions)[] = ['cache', 'prefix', 'ttl', 'whenDisconnected']

/** The store's state for a session that one request is using. */
interface Loaded {
  /**
   * The session's properties as the request last loaded or saved them. A save writes the differences from this state.
   */
  seen: Members
  /** The stored session, as far as the request knows. */
  stored: Members
  version: Version | undefined
  /** The request's most recent save of the session. The next save waits for this promise. */
  saving: Promise<void>
}

/**
 * A session of @fastify/session. When such a session is regenerated, its key stays the same but its `generation` field
 * changes.
 */
interface FastifySession extends SessionData {
  readonly __fastifySessionMetadata?: { readonly generation?: string }
}

type Request = Parameters<Store['createSession']>[0]
type Callback<T = void> = (error?: unknown, result?: T) => void

export class RingcacheStore extends Store {
  readonly #source: CacheSource
  readonly #prefix: string
  readonly #ttl: Duration
  /** Maps the session object of each request to the store's state for that session. */
  readonly #loaded = new WeakMap<object, Loaded>()
  readonly #listeners: (() => void)[] = []

  /** @throws CacheError INVALID_ARGUMENT when an option is wrong. */
  constructor(options: RingcacheStoreOptions) {
    super()
    checkCacheOption(options, 'RingcacheStore')
    refuseUnknown(options, OPTIONS, 'RingcacheStore')
    const { cache, prefix = 'sess:', ttl = '1d', whenDisconnected = 'fail' } = options
    parseTtlMs(ttl)
    oneOf(whenDisconnected, 'whenDisconnected', ['fail', 'skip'])
    this.#prefix = String(checkedKey(prefix, 'prefix'))
    this.#ttl = ttl
    this.#source = new CacheSource(cache, 'RingcacheStore', (opened) => {
      if (whenDisconnected === 'skip') this.#followStatus(opened)
    })
  }

  /** Loads a session. `S` is the session type that the application has declared for its framework. */
  override get<S = SessionData>(sid: string, callback: (error: unknown, session?: S | null) => void): void
  override get(sid: string, callback: (error: unknown, session?: SessionData | null) => void): void
  override get(sid: string, callback: (error: unknown, session?: SessionData | null) => void): void {
    settleCallback(() => this.#get(sid), callback)
  }

  /** Saves what this request has changed. Does nothing if the session was destroyed or has expired. */
  override set(sid: string, session: SessionData, callback?: Callback): void {
    settleCallback(() => this.#save(sid, session), callback ?? ignore)
  }

  /**
   * Replaces the stored session if it still has `expectedGeneration`. @fastify/session saves sessions with this method.
   * Fails with the code `ENOENT` if the session was destroyed or regenerated, or has expired.
   */
  compareAndSet(sid: string, expectedGeneration: string, session: object, callback?: Callback): void {
    settleCallback(() => this.#replace(sid, expectedGeneration, session), callback ?? ignore)
  }

  /** Restarts the session's time to live. Does nothing if the session was destroyed or has expired. */
  override touch(sid: string, session: SessionData, callback?: Callback): void {
    settleCallback(() => this.#touch(sid, session), callback ?? ignore)
  }

  /** Destroys the session permanently. Nothing can be stored under its id for an hour. */
  override destroy(sid: string, callback?: Callback): void {
    settleCallback(() => this.#destroy(sid), callback ?? ignore)
  }

  /**
   * Creates the request's session object, and records its initial properties so that a save can detect changes.
   * express-session calls this method after each load.
   */
  override createSession(request: Request, data: SessionData): Session & SessionData {
    const loaded = this.#loaded.get(data)
    const session = super.createSession(request, data)
    if (loaded !== undefined) this.#loaded.set(session, { ...loaded, seen: membersOf(session) })
    return session
  }

  /** Returns all sessions at once, each with its `id`. */
  override all(callback: (error: unknown, sessions?: SessionData[]) => void): void {
    settleCallback(() => this.#all(), callback)
  }

  /** Reads every session to count them. */
  override length(callback: (error: unknown, length?: number) => void): void {
    settleCallback(() => this.#length(), callback)
  }

  /** Deletes all sessions. A request that is still running cannot bring its session back by saving it. */
  override clear(callback?: Callback): void {
    settleCallback(() => this.#clear(), callback ?? ignore)
  }

  /** Closes the cache if the store opened it. */
  async close(): Promise<void> {
    for (const remove of this.#listeners) remove()
    await this.#source.close()
  }

  async #get(sid: string): Promise<SessionData | null> {
    const cache = await this.#source.cache()
    const key = this.#prefix + checkedKey(sid)
    const entry = await cache.getEntry(key, { read: 'primary' })
    const data = sessionOf(entry, key)
    if (entry === undefined || data === undefined) return null
    const stored = membersOf(data)
    this.#loaded.set(data, { seen: stored, stored, version: entry.valueVersion, saving: Promise.resolve() })
    return data
  }

  async #save(sid: string, session: SessionData): Promise<void> {
    if (!Object(session).cookie) throw invalidArgument(NOT_A_SESSION)
    const now = membersOf(session)
    const loaded = this.#loadedOf(session)
    if (loaded === undefined) return this.#write(sid, now, undefined)
    const saving = loaded.saving.then(() => this.#write(sid, now, loaded))
    loaded.saving = saving.catch(() => {})
    return saving
  }

  /**
   * Returns the state that the store tracks for a session object. If the request has just created the session, the
   * state is empty. Returns undefined for any other object that this store did not load. Saving such an object
   * overwrites the stored session.
   */
  #loadedOf(session: object): Loaded | undefined {
    const known = this.#loaded.get(session)
    if (known !== undefined || !(session instanceof Session)) return known
    const created = { seen: NO_MEMBERS, stored: NO_MEMBERS, version: undefined, saving: Promise.resolve() }
    this.#loaded.set(session, created)
    return created
  }

  async #write(sid: string, now: Members, loaded: Loaded | undefined): Promise<void> {
    const cache = await this.#source.cache()
    const key = this.#prefix + checkedKey(sid)
    let stored = loaded?.stored ?? NO_MEMBERS
    let version = loaded?.version
    for (let attempt = 0; attempt < SAVES_MAX; attempt++) {
      const merged = mergeMembers(stored, loaded?.seen ?? stored, now, systemClock.wallMs())
      const ttl = this.#remaining(merged)
      if (ttl === 'passed') return this.#destroy(sid)
      // Write only if the stored value is unchanged. Use `valueVersion` rather than `version`, so that another
      // request's `touch`, which changes only the expiry, does not count as a conflict.
      const when = version === undefined ? 'absent' : { valueVersion: version }
      const result = await cache.set(key, textOf(merged), { ttl, when, ...this.#mark(cache) })
      if (result.ok) {
        if (loaded !== undefined)
          Object.assign(loaded, { seen: now, stored: merged, version: result.version })
        return
      }
      const { current } = result
      const data = sessionOf(current, key)
      const isGone = current === undefined ? loaded?.version !== undefined : data === undefined
      if (isGone) return
      stored = data === undefined ? NO_MEMBERS : membersOf(data)
      version = current?.valueVersion
    }
    throw tooManySaves(key)
  }

  async #replace(sid: string, generation: string, session: object): Promise<void> {
    if (!Object(session).cookie) throw invalidArgument(NOT_A_SESSION)
    const now = membersOf(session)
    const cache = await this.#source.cache()
    const key = this.#prefix + checkedKey(sid)
    let entry = await cache.getEntry(key, { read: 'primary', maxStaleness: 0 })
    for (let attempt = 0; attempt < SAVES_MAX; attempt++) {
      const data: FastifySession | undefined = parseSession(entry?.value, key)
      if (!entry || !data || (data.__fastifySessionMetadata?.generation ?? sid) !== generation)
        throw Object.assign(new Error('the session has ended or was regenerated'), { code: 'ENOENT' })
      const ttl = this.#remaining(now)
      const when = { valueVersion: entry.valueVersion }
      const result = await (ttl === 'passed'
        ? cache.set(key, DESTROYED, { ttl: DESTROYED_TTL, when, ...this.#mark(cache) })
        : cache.set(key, textOf(now), { ttl, when, ...this.#mark(cache) }))
      if (result.ok) return
      entry = result.current
    }
    throw tooManySaves(key)
  }

  async #touch(sid: string, session: SessionData): Promise<void> {
    if (!isOptionsObject(session)) throw invalidArgument(NOT_A_SESSION)
    const now = membersOf({ cookie: session.cookie })
    const loaded = this.#loaded.get(session)
    // Save a changed cookie here, because express-session calls `touch` instead of `set` if only the cookie has
    // changed.
    if (loaded !== undefined && cookieChanged(loaded.seen, now)) return this.#save(sid, session)
    const ttl = this.#remaining(now)
    if (ttl === 'passed') return
    const cache = await this.#source.cache()
    const key = this.#prefix + checkedKey(sid)
    const [, entry] = await Promise.all([cache.expire(key, ttl), cache.getEntry(key, { read: 'primary' })])
    if (entry === undefined) return
    // The expiry that was just set is wrong if another request has destroyed the session or changed its lifetime.
    // Correct the expiry in those cases.
    const data = parseSession(entry.value, key)
    if (data === undefined) await cache.expire(key, DESTROYED_TTL)
    else if (cookieChanged(membersOf(data), now))
      await cache.expire(key, lifetimeOf(membersOf(data)) ?? this.#ttl)
  }

  async #destroy(sid: string): Promise<void> {
    if (Array.isArray(sid) && sid.length > 1) throw invalidArgument('destroy takes one session id')
    const cache = await this.#source.cache()
    const key = this.#prefix + checkedKey(sid)
    try {
      await cache.set(key, DESTROYED, { ttl: DESTROYED_TTL, ...this.#mark(cache) })
    } catch (error) {
      if (!isOutage(toCacheError(error))) throw error
      // Unlike the tombstone, a delete is accepted by the last copy, and is repeated if it fails too.
      await cache.delete(key)
    }
  }

  async #all(): Promise<SessionData[]> {
    const sessions: SessionData[] = []
    for await (const [key, data] of this.#sessions())
      sessions.push(Object.assign(data, { id: key.slice(this.#prefix.length) }))
    return sessions
  }

  async #length(): Promise<number> {
    let length = 0
    for await (const _ of this.#sessions()) length++
    return length
  }

  async #clear(): Promise<void> {
    await clearOwn(await this.#source.cache(), 'express-session', this.#prefix)
  }

  #mark(cache: Cache): { readonly tags?: string } {
    return ownerMark(cache, 'express-session', this.#prefix)
  }

  async *#sessions(): AsyncGenerator<[string, SessionData]> {
    const cache = await this.#source.cache()
    for await (const keys of keysUnder(cache, this.#prefix)) {
      const values = await cache.mget(keys, { read: 'primary' })
      for (const [index, key] of keys.entries()) {
        const data = parseSession(values[index], key)
        if (data !== undefined) yield [key, data]
      }
    }
  }

  /**
   * Returns the remaining lifetime of the session's cookie, or the default time to live if the cookie has no expiry.
   */
  #remaining(session: Members): Duration | 'passed' {
    const expiry = expiryOf(session)
    if (expiry === undefined) return this.#ttl
    const ms = expiry - systemClock.wallMs()
    return ms <= 0 ? 'passed' : timeToLive(ms)
  }

  #followStatus(cache: Cache): void {
    const connect = (): void => void this.emit('connect')
    // Notify a new listener immediately, because the client may be disconnected before express-session starts
    // listening.
    this.on('newListener', (event: string, listener: () => void) => {
      if (event === 'disconnect' && cache.status === 'disconnected') listener()
    })
    this.#listeners.push(
      cache.on('disconnected', () => void this.emit('disconnect')),
      cache.on('degraded', connect),
      cache.on('connected', connect),
    )
  }
}

/**
 * Parses a stored session, and copies the cache entry's expiry into the session's cookie. The expiry in the stored
 * cookie may be outdated, because `touch` renews only the cache entry.
 */
function sessionOf(entry: Entry<unknown> | undefined, key: string): SessionData | undefined {
  const data = parseSession(entry?.value, key)
  // The framework compares the expiry with this machine's clock, which may differ from the cluster's.
  if (data?.cookie.expires && entry?.ttlRemaining !== undefined)
    data.cookie.expires = new Date(systemClock.wallMs() + entry.ttlRemaining)
  return data
}

/**
 * Parses a stored session. Returns undefined if nothing is stored or the session was destroyed.
 * @throws CacheError SERIALIZATION if the value is not a session
 */
function parseSession(stored: unknown, key: string): SessionData | undefined {
  if (stored === undefined || stored === DESTROYED) return undefined
  try {
    const data = JSON.parse(stored as string) as SessionData
    if (typeof data.cookie === 'object' && data.cookie !== null) return data
  } catch {}
  throw new CacheError(
    'SERIALIZATION',
    `${JSON.stringify(key)} does not hold a session: give the sessions a prefix or a region of their own`,
    { key },
  )
}

function tooManySaves(key: string): CacheError {
  const message = `other requests have saved this session ${SAVES_MAX} times meanwhile`
  return new CacheError('OVERLOADED', message, { key })
}

function ignore(): void {}

function settleCallback<T>(work: () => Promise<T>, callback: (error: unknown, result?: T) => void): void {
  checkType(callback, 'callback', 'function')
  void work().then(
    (result) => callback(null, result),
    (error: unknown) => callback(error),
  )
}
