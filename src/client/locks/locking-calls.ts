/** `lock`, `tryLock` and `withLock` of a region. */

import { CacheError, invalidArgument, quoteKey, throwIfAborted } from '../../kernel/errors.ts'
import type { Timer } from '../../kernel/scheduler.ts'
import { parseDurationMs, refuseLikelySeconds } from '../../kernel/units.ts'
import { LOCK_TTL_MS_MAX } from '../../wire/locks.ts'
import { rejectWithCallers } from '../calls/call-error.ts'
import type { RegionCalls } from '../calls/region-calls.ts'
import { checkKey } from '../calls/target.ts'
import type { ClientCore } from '../client-core.ts'
import type { LockOptions, TryLockOptions, WithLockOptions } from '../options/methods.ts'
import type { HeldLock, Lock } from './lock.ts'
import { Locking, type LockSettings } from './locking.ts'

const DEFAULT_TTL_MS = 10_000
const DEFAULT_WAIT_MS = 10_000
/**
 * How long a call waits for a lock that an enclosing `withLock` holds. This is not always a deadlock: a callback that
 * does not await the inner call goes on and releases the lock.
 */
const DEADLOCK_WAIT_MS = 1_000
/** `withLock` extends the lock after this fraction of its ttl. */
const EXTEND_TTL_FRACTION = 1 / 3
/** A failed extension is retried after this fraction of the ttl. */
const RETRY_TTL_FRACTION = 1 / 20

export function locking(core: ClientCore): Locking {
  return new Locking(core)
}

export function lock(calls: RegionCalls, key: string, rawOptions: LockOptions | undefined): Promise<Lock> {
  return calls.enter('lock', key, rawOptions, (options) => {
    refuseLikelySeconds(options?.ttl, 'ttl')
    return acquire(calls, 'lock', key, options)
  })
}

export function tryLock(
  calls: RegionCalls,
  key: string,
  rawOptions: TryLockOptions | undefined,
): Promise<Lock | undefined> {
  const { core, region } = calls
  return calls.enterSteps('tryLock', key, rawOptions, (options) => {
    checkKey(region, key)
    refuseLikelySeconds(options?.ttl, 'ttl')
    return core.features
      .get(locking)
      .acquire('tryLock', { region, key }, settingsOf(core, { ...options, waitTimeout: 0 }))
  })
}

/**
 * Runs `run` under the lock and passes on its result or error. Rejects with LOCK_LOST if the lock was lost meanwhile.
 */
export function withLock<T>(
  calls: RegionCalls,
  key: string,
  run: (lock: Lock) => T | Promise<T>,
  rawOptions: WithLockOptions | undefined,
): Promise<T> {
  return calls.enter('withLock', key, rawOptions, (options) => {
    if (typeof run !== 'function')
      throw invalidArgument('withLock needs a function: withLock(key, (lock) => …)')
    refuseLikelySeconds(options?.ttl, 'ttl')
    return holdLock(calls, key, run, options)
  })
}

/** Takes a lock for internal use, which expires instead of being released. Returns false if the lock is taken. */
export async function tryLockUntilExpiry(
  { core, region }: RegionCalls,
  key: string,
  ttl: number,
): Promise<boolean> {
  const settings = settingsOf(core, { ttl, waitTimeout: 0 })
  return (await core.features.get(locking).acquire('tryLock', { region, key }, settings)) !== undefined
}

/** Implements `withLock` without recording a call in the metrics, so that other methods can use it internally. */
export async function holdLock<T>(
  calls: RegionCalls,
  key: string,
  run: (lock: Lock) => T | Promise<T>,
  options: WithLockOptions | undefined,
): Promise<T> {
  const heldLock = await acquire(calls, 'withLock', key, options)
  const { core } = calls
  const maxMs =
    options?.maxHold === undefined ? Number.POSITIVE_INFINITY : parseDurationMs(options.maxHold, 'maxHold')
  let holdLeftMs = maxMs
  let timer: Timer | undefined
  const scheduleExtension = (delayMs: number): void => {
    holdLeftMs -= delayMs
    if (holdLeftMs < 0) return
    timer = core.applicationWaits.after(delayMs, () => {
      heldLock.extend().then(
        () => scheduleExtension(heldLock.ttlMs * EXTEND_TTL_FRACTION),
        () => {
          if (heldLock.isHeld) scheduleExtension(heldLock.ttlMs * RETRY_TTL_FRACTION)
        },
      )
    })
  }
  scheduleExtension(heldLock.ttlMs * EXTEND_TTL_FRACTION)
  core.pending.hold()
  try {
    const result = await core.ownWaits.run('lock', calls.region, [key], async () => run(heldLock))
    if (!heldLock.signal.aborted) return result
    return await rejectWithCallers(calls.failure(heldLock.signal.reason, 'withLock', key))
  } finally {
    holdLeftMs = -1
    timer?.cancel()
    core.pending.release()
    await heldLock[Symbol.asyncDispose]()
  }
}

async function acquire(
  calls: RegionCalls,
  method: 'lock' | 'withLock',
  key: string,
  options: WithLockOptions | undefined,
): Promise<HeldLock> {
  const { core, region } = calls
  const { ownWaits } = core
  const locks = core.features.get(locking)
  let endWait: (() => void) | undefined
  try {
    checkKey(region, key)
    if (options?.maxHold !== undefined) parseDurationMs(options.maxHold, 'maxHold')
    const settings = settingsOf(core, options)
    const address = { region, key }
    const wouldDeadlock = (): boolean => ownWaits.wouldDeadlock('lock', region, key)
    endWait = ownWaits.wait('lock', region, key)
    const firstWaitMs = wouldDeadlock() ? Math.min(DEADLOCK_WAIT_MS, settings.waitMs) : settings.waitMs
    let heldLock = await locks.acquire(method, address, { ...settings, waitMs: firstWaitMs })
    if (heldLock === undefined && firstWaitMs < settings.waitMs && !wouldDeadlock())
      heldLock = await locks.acquire(method, address, { ...settings, waitMs: settings.waitMs - firstWaitMs })
    if (heldLock !== undefined) return heldLock
    const text = wouldDeadlock()
      ? `${method} of ${quoteKey(key)} would wait for itself: it is called inside withLock of this key, or of one that its holder waits for. Locks are not reentrant: pass the lock on, and take several in one order`
      : `${locks.holds(address) ? 'this client itself had' : 'others had'} the lock ${quoteKey(key)} for ${settings.waitMs} ms (waitTimeout): hold it for a shorter time, split it into several locks, or raise waitTimeout. Another cause is a restart of all nodes that held the key, after which no lock is granted for ${LOCK_TTL_MS_MAX / 1000} s. Nor is one granted while fewer replicas are in sync than the region's minInSync`
    throw new CacheError('LOCK_TIMEOUT', text)
  } catch (error) {
    return rejectWithCallers(calls.failure(error, method, key))
  } finally {
    endWait?.()
  }
}

export function settingsOf(core: ClientCore, options: LockOptions | undefined): LockSettings {
  const ttlMs = options?.ttl === undefined ? DEFAULT_TTL_MS : Math.round(parseDurationMs(options.ttl, 'ttl'))
  if (ttlMs < 1 || ttlMs > LOCK_TTL_MS_MAX)
    throw invalidArgument(
      `the ttl of a lock is 1 ms to ${LOCK_TTL_MS_MAX / 1000} s, not ${ttlMs} ms: extend() holds it for longer, and withLock does so by itself`,
    )
  throwIfAborted(options?.signal)
  return {
    ttlMs,
    waitMs:
      options?.waitTimeout === undefined
        ? DEFAULT_WAIT_MS
        : parseDurationMs(options.waitTimeout, 'waitTimeout'),
    timeoutMs: core.timeoutMs(options),
    signal: options?.signal,
  }
}
