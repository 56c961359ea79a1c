/**
 * One write-through: leaves a pending record, writes the row, and settles the record, which caches the value (R140).
 *
 * - The call succeeds once the store has the row and a quorum holds the SETTLE.
 * - Writers of a key take turns, those of one process in order. The record of one that has died is finished by a pass of any
 *   process (flush-pass.ts).
 * - A refusal is reported only if the writer could drop its own record. Otherwise another process may have stored the row.
 */

import { type Backoff, backoffMs } from '../../kernel/backoff.ts'
import { CacheError, quoteKey, throwIfAborted, toCacheError } from '../../kernel/errors.ts'
import type { Version } from '../../kernel/ids.ts'
import { sleep, within } from '../../kernel/sleep.ts'
import { SettleMode } from '../../wire/pending.ts'
import type { Mutation, WriteOutcome } from '../calls/mutation.ts'
import type { SetResult } from '../calls/shown-entry.ts'
import { WriteCall } from '../calls/write-call.ts'
import { RawValue, RawValueCodec } from '../codecs/raw-value.ts'
import { untilAborted } from '../loading/loading-calls.ts'
import type { WriteOptions } from '../options/client-options.ts'
import { type FlushParts, refusedError, rowValue } from './flush-pass.ts'
import { SettleMutation, type StoreMutation } from './store-mutations.ts'

export interface ThroughWrite {
  readonly method: string
  readonly key: string
  readonly mutation: StoreMutation
  readonly options: WriteOptions | undefined
  /** Resolves when this process's earlier writes of the key have ended. */
  readonly turn: Promise<unknown> | undefined
  /** Sends the mutation once. */
  send(): Promise<WriteOutcome>
  /** The writer before has had the key for long: it may be dead. */
  blocked(): void
}

const TURNS: Backoff = { firstMs: 2, maxMs: 50 }
const BLOCKED_MS = 250

/** Resolves as a set does. */
export async function writeThrough(
  parts: FlushParts,
  write: ThroughWrite,
): Promise<Version | SetResult<unknown>> {
  const { calls, records, link } = parts
  const { key, mutation, method, options } = write
  // The mutation's own copy ends with its first call.
  const value = mutation.value && new RawValue(mutation.codec, Buffer.from(mutation.value))
  mutation.copy?.release()
  const { owner } = records
  const stampOf = await link.stampsOf(owner)
  mutation.owner = owner
  const begun = await takeTurn(parts, write, value)
  if ('ok' in begun && !begun.ok) return begun
  const version = 'ok' in begun ? begun.version : begun
  const settle = (next: Mutation): Promise<WriteOutcome> =>
    calls.send(
      new WriteCall(calls.core, calls.region, key, next, calls.core.deadline(options), method),
      undefined,
    )
  let refusal: Error | undefined
  let settled: WriteOutcome
  try {
    refusal = await link.writeOne({
      key,
      value: value && (await rowValue(calls, key, value)),
      stamp: stampOf(version),
    })
    settled = await settle(
      refusal === undefined
        ? new SettleMutation(owner, SettleMode.cached, { valueVersion: version }, mutation)
        : new SettleMutation(owner, SettleMode.drop, { version }),
    )
  } catch (error) {
    throw unknown(key, toCacheError(error))
  }
  if (refusal !== undefined) throw settled === false ? unknown(key, refusal) : refusedError(key, refusal)
  // See SettleMutation. Without a record there is no entry, and any version will do.
  const cached = settled === false ? version : (settled as Version)
  return 'ok' in begun ? { ok: true, version: cached } : cached
}

/** Sends STORE until no other write of the key is under way. */
async function takeTurn(
  { calls: { core }, link }: FlushParts,
  { key, mutation, options, turn, send, blocked }: ThroughWrite,
  value: RawValue | undefined,
): Promise<Version | SetResult<unknown>> {
  const begunMs = core.clock.nowMs()
  // The writer before may be dead. Its write is finished after `storeTimeout`.
  const limitMs = link.settings.storeTimeoutMs + core.timeoutMs(options)
  if (turn !== undefined) {
    throwIfAborted(options?.signal)
    const late = (): Promise<never> => Promise.reject(tooLate(key, limitMs))
    const waiting = within(core.scheduler, limitMs, turn, late)
    await (options?.signal === undefined ? waiting : untilAborted(waiting, options.signal, core.signals))
  }
  const encoded = core.features.get(rawCodec)
  for (let retries = 0; ; retries++) {
    throwIfAborted(options?.signal)
    if (value !== undefined) {
      encoded.encode(value)
      mutation.setValue(encoded, core.valueBytesMax, core.copies)
    }
    const outcome = await send()
    // See StoreMutation.
    if (outcome !== false) return outcome as Version | SetResult<unknown>
    const waitedMs = core.clock.nowMs() - begunMs
    if (waitedMs >= limitMs) throw tooLate(key, limitMs)
    if (waitedMs >= BLOCKED_MS) blocked()
    await sleep(core.scheduler, backoffMs(TURNS, retries, core.random), options?.signal)
  }
}

function rawCodec(): RawValueCodec {
  return new RawValueCodec()
}

function tooLate(key: string, limitMs: number): CacheError {
  const text = `other writes of ${quoteKey(key)} have not reached the store within ${limitMs} ms: check the database`
  return new CacheError('TIMEOUT', text)
}

function unknown(key: string, cause: Error): CacheError {
  const text = `the write of ${quoteKey(key)} may have reached the store, or may reach it later: ${cause.message}`
  return new CacheError('OUTCOME_UNKNOWN', text, { key, cause })
}
