/** Sends lock operations through a `RawClient`. */

import { type LockToken, NO_TOKEN, writeAttempt, writeToken } from '../../../src/wire/locks.ts'
import { Opcode, writeOperationStart } from '../../../src/wire/operations.ts'
import { Status } from '../../../src/wire/results.ts'
import { type RawClient, type RawResult, target } from '../../support/protocol/raw-client.ts'

export interface LockFields {
  /** The number that identifies this attempt to acquire the lock. */
  readonly attempt: number
  readonly ttlMs?: number
  readonly waitMs?: number
  readonly timeoutMs?: number
}

const CLIENT = '00000000000000aa'

export function requestLock(
  client: RawClient,
  key: string,
  { attempt, ttlMs = 10_000, waitMs = 0, timeoutMs = 2000 }: LockFields,
): Promise<RawResult> {
  return client.request((w) => {
    writeOperationStart(w, Opcode.lock, 0, timeoutMs)
    target(w, key, 0)
    writeAttempt(w, { client: CLIENT, number: attempt })
    w.varint(ttlMs)
    w.varint(waitMs)
  })
}

/** @returns the token, if the lock is granted */
export async function takeLock(
  client: RawClient,
  key: string,
  fields: LockFields,
): Promise<LockToken | undefined> {
  const { status, reader } = await requestLock(client, key, fields)
  return status === Status.ok ? { epoch: reader.varint(), sequence: reader.varint() } : undefined
}

export function releaseLock(
  client: RawClient,
  key: string,
  attempt: number,
  token: LockToken = NO_TOKEN,
): Promise<RawResult> {
  return client.request((w) => {
    writeOperationStart(w, Opcode.unlock, 0, 1000)
    target(w, key, 0)
    writeAttempt(w, { client: CLIENT, number: attempt })
    writeToken(w, token)
  })
}

/** @returns whether the lock is still held with this token */
export async function extendLock(
  client: RawClient,
  key: string,
  token: LockToken,
  timeoutMs = 300,
): Promise<boolean> {
  const { status } = await client.request((w) => {
    writeOperationStart(w, Opcode.extendLock, 0, timeoutMs)
    target(w, key, 0)
    writeToken(w, token)
  })
  return status === Status.ok
}
