/**
 * Serves the gRPC calls for locks. AcquireLock returns a handle, a string that fully identifies the granted lock. The
 * gateway therefore stores nothing, and any node can serve the next call. Locks are never extended automatically, so a
 * lock expires if its holder disappears.
 *
 * A handle need not be secret or signed. Each call requires the permission to write the key, and a caller with that
 * permission can break the lock anyway.
 *
 * A table of held locks in the gateway would tie each caller to one node. A lock that lasts as long as a stream would
 * outlive a caller that hangs.
 */

import { type DetachedLock, DetachedLocks } from '../../client/locks/detached-locks.ts'
import { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import { CacheError, invalidArgument, quoteKey } from '../../kernel/errors.ts'
import { SESSION } from '../../wire/handshake.ts'
import { requireEnd, struct, text, varint } from '../../wire/layouts.ts'
import { fencingToken, LOCK_TTL_MS_MAX } from '../../wire/locks.ts'
import type * as api from '../../wire/services/cache-service.ts'
import type { RegionClients } from './gateway-client.ts'
import { callOptions } from './request-options.ts'

/** The wait for a lock is limited, because the caller's credentials are not checked again while it waits. */
const WAIT_MS_MAX = 30_000
const NAME_BYTES_MAX = 1024

interface Handle extends DetachedLock {
  readonly region: string
}

/** Nodes of two releases read each other's handles, so this layout must not change. */
const HANDLE_LAYOUT = struct<Handle>({
  region: text(NAME_BYTES_MAX),
  key: text(NAME_BYTES_MAX),
  attempt: struct<Handle['attempt']>({ client: SESSION, number: varint }),
  token: struct<Handle['token']>({ epoch: varint, sequence: varint }),
  ttlMs: varint,
})

export async function acquireLock(
  clients: RegionClients,
  { region, key, ttlMs, waitMs }: api.AcquireLockRequest,
  call: api.CallContext,
): Promise<api.AcquireLockReply> {
  if (!(waitMs >= 0 && waitMs <= WAIT_MS_MAX))
    throw invalidArgument(`wait_ms is ${waitMs}; give 0 to ${WAIT_MS_MAX}, and call again to wait longer`)
  if (ttlMs !== undefined && !(ttlMs >= 1 && ttlMs <= LOCK_TTL_MS_MAX))
    throw invalidArgument(
      `ttl_ms is ${ttlMs}; give 1 to ${LOCK_TTL_MS_MAX}, and hold the lock longer with ExtendLock`,
    )
  const options = {
    ...callOptions(call),
    waitTimeout: waitMs,
    ...(ttlMs === undefined ? {} : { ttl: ttlMs }),
  }
  const grant = await (await locksOf(clients, region)).acquire(key, options)
  if (grant === undefined) return { acquired: false }
  const { lock, leftMs } = grant
  return {
    acquired: true,
    handle: encodeHandle({ ...lock, region }),
    fencingToken: String(fencingToken(lock.token)),
    validForMs: leftMs,
  }
}

export async function extendLock(
  clients: RegionClients,
  request: api.HeldLockRequest,
  call: api.CallContext,
): Promise<api.ExtendLockReply> {
  const lock = decodeHandle(request.handle)
  const validForMs = await (await locksOf(clients, lock.region)).extend(lock, callOptions(call))
  if (validForMs !== undefined) return { validForMs }
  throw new CacheError(
    'LOCK_LOST',
    `the lock ${quoteKey(lock.key)} has ended, and another caller may have it: stop the work that it guards`,
  )
}

export async function releaseLock(
  clients: RegionClients,
  request: api.HeldLockRequest,
  call: api.CallContext,
): Promise<api.ReleaseLockReply> {
  const lock = decodeHandle(request.handle)
  return { released: await (await locksOf(clients, lock.region)).release(lock, callOptions(call)) }
}

async function locksOf(clients: RegionClients, region: string): Promise<DetachedLocks> {
  const { core, handle } = await clients(region)
  return new DetachedLocks(core, handle)
}

export function encodeHandle(handle: Handle): string {
  const w = new ByteWriter(64)
  HANDLE_LAYOUT.write(w, handle)
  return Buffer.from(w.toBytes()).toString('base64url')
}

/** @throws CacheError INVALID_ARGUMENT */
export function decodeHandle(handle: string): Handle {
  try {
    const r = new ByteReader(Buffer.from(handle, 'base64url'))
    return requireEnd(r, HANDLE_LAYOUT.read(r))
  } catch (cause) {
    throw new CacheError('INVALID_ARGUMENT', 'handle is not one that AcquireLock returned', { cause })
  }
}
