/** `lock`, `tryLock` and `withLock` of a region. */

import { CacheError, quoteKey, throwIfAborted, toCacheError } from '../../kernel/errors.ts'
import type { Timer } from '../../kernel/scheduler.ts'
import { type Duration, parseDurationMs } from '../../kernel/units.ts'
import { LOCK_TTL_MS_MAX } from '../../wire/locks.ts'
import { rejectWithCallers } from '../calls/call-error.ts'
import { checkKey } from '../calls/target.ts'
import type { RegionCalls } from '../operations/many-keys.ts'
import { type CallOptions, parseTimeoutMs } from '../options/client-options.ts'
import type { HeldLock, Lock } from './lock.ts'
import type { LockSettings } from './locking.ts'

export interface TryLockOptions extends CallOptions {
  /** The lock ends by itself after this time, unless it is extended. Default 10 s, at most 30 s. */
  readonly ttl?: Duration
}

export interface LockOptions extends TryLockOptions {
  /** How long to wait while others have the lock. Default 10 s. `timeout` is for the answers of the cluster, in addition. */
  readonly waitTimeout?: Duration
}

export interface WithLockOptions extends LockOptions {
  /** The lock is no longer extended after this time. Default: no limit. */
  readonly maxHold?: Duration
}

const TTL_MS = 10_000
const WAIT_MS = 10_000
/** How long a call from within the holder waits. The holder may not await it, and end meanwhile. */
const OWN_WAIT_MS = 1_000
/** The lock is extended after this share of its time. */
const EXTEND_AFTER = 1 / 3
/** If that fails, it is tried again after this share. */
const EXTEND_AGAIN = 1 / 20

export async function lock(calls: RegionCalls, key: string, given: LockOptions | undefined): Promise<Lock> {
  return acquire(calls, 'lock', key, given)
}

export async function tryLock(
  calls: RegionCalls,
  key: string,
  given: TryLockOptions | undefined,
): Promise<Lock | undefined> {
  const { starter, region } = calls
  try {
    const options = starter.check('tryLock', given)
    checkKey(region, key)
    const settings = settingsOf(calls, { ...options, waitTimeout: 0 })
    return await starter.core.locking.acquire('tryLock', { region, key }, settings)
  } catch (error) {
    return rejectWithCallers(starter.failure(error, 'tryLock', key))
  }
}

/** Rejects with LOCK_LOST if the lock was lost before `run` had ended, else as `run` does. */
export async function withLock<T>(
  calls: RegionCalls,
  key: string,
  run: (lock: Lock) => T | Promise<T>,
  given: WithLockOptions | undefined,
): Promise<T> {
  if (typeof run !== 'function') {
    const error = new CacheError('INVALID_ARGUMENT', 'withLock needs a function: withLock(key, (lock) => …)')
    return rejectWithCallers(calls.starter.failure(error, 'withLock', key))
  }
  const held = await acquire(calls, 'withLock', key, given)
  const { scheduler, core } = calls.starter
  const maxMs =
    given?.maxHold === undefined ? Number.POSITIVE_INFINITY : parseDurationMs(given.maxHold, 'maxHold')
  let leftMs = maxMs
  let timer: Timer | undefined
  const extendIn = (delayMs: number): void => {
    leftMs -= delayMs
    if (leftMs < 0) return
    timer = scheduler.after(delayMs, () => {
      held.extend().then(
        () => extendIn(held.ttlMs * EXTEND_AFTER),
        () => {
          if (held.isHeld) extendIn(held.ttlMs * EXTEND_AGAIN)
        },
      )
    })
  }
  extendIn(held.ttlMs * EXTEND_AFTER)
  core.pending.hold()
  try {
    const result = await core.ownWaits.run('lock', calls.region, [key], async () => run(held))
    if (!held.signal.aborted) return result
    return await rejectWithCallers(calls.starter.failure(held.signal.reason, 'withLock', key))
  } finally {
    leftMs = -1
    timer?.cancel()
    core.pending.release()
    await held[Symbol.asyncDispose]()
  }
}

async function acquire(
  calls: RegionCalls,
  method: 'lock' | 'withLock',
  key: string,
  given: WithLockOptions | undefined,
): Promise<HeldLock> {
  const { starter, region } = calls
  const { locking, ownWaits } = starter.core
  let waited: (() => void) | undefined
  try {
    const options = starter.check(method, given)
    checkKey(region, key)
    if (options?.maxHold !== undefined) parseDurationMs(options.maxHold, 'maxHold')
    const settings = settingsOf(calls, options)
    const place = { region, key }
    const isOwn = (): boolean => ownWaits.isOwn('lock', region, key)
    waited = ownWaits.wait('lock', region, key)
    const firstMs = isOwn() ? Math.min(OWN_WAIT_MS, settings.waitMs) : settings.waitMs
    let held = await locking.acquire(method, place, { ...settings, waitMs: firstMs })
    if (held === undefined && firstMs < settings.waitMs && !isOwn())
      held = await locking.acquire(method, place, { ...settings, waitMs: settings.waitMs - firstMs })
    if (held !== undefined) return held
    const text = isOwn()
      ? `${method} of ${quoteKey(key)} would wait for itself: it is called inside withLock of this key, or of one that its holder waits for. Locks are not reentrant: pass the lock on, and take several in one order`
      : `${locking.holds(place) ? 'this client itself had' : 'others had'} the lock ${quoteKey(key)} for ${settings.waitMs} ms (waitTimeout): try again later`
    throw new CacheError('LOCK_TIMEOUT', text)
  } catch (error) {
    return rejectWithCallers(starter.failure(toCacheError(error), method, key))
  } finally {
    waited?.()
  }
}

function settingsOf({ starter }: RegionCalls, options: LockOptions | undefined): LockSettings {
  const { timeoutMs } = starter.core.settings
  const ttlMs = options?.ttl === undefined ? TTL_MS : Math.round(parseDurationMs(options.ttl, 'ttl'))
  if (ttlMs < 1 || ttlMs > LOCK_TTL_MS_MAX)
    throw new CacheError(
      'INVALID_ARGUMENT',
      `the ttl of a lock is 1 ms to ${LOCK_TTL_MS_MAX / 1000} s, not ${ttlMs} ms: extend() holds it for longer, and withLock does so by itself`,
    )
  throwIfAborted(options?.signal)
  return {
    ttlMs,
    waitMs:
      options?.waitTimeout === undefined ? WAIT_MS : parseDurationMs(options.waitTimeout, 'waitTimeout'),
    timeoutMs: options?.timeout === undefined ? timeoutMs : parseTimeoutMs(options.timeout),
    signal: options?.signal,
  }
}
