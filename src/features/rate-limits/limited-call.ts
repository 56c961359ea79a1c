/**
 * Executes a RATE_LIMIT operation: reads the limit's state from its entry, and encodes the answer and the new state.
 */

import { ByteWriter } from '../../kernel/bytes.ts'
import { invalidArgument } from '../../kernel/errors.ts'
import { writeSetStart } from '../../replication/log/effects.ts'
import { isPresent } from '../../replication/primary/entry-condition.ts'
import type { GuardDecision } from '../../replication/primary/feature-writes.ts'
import type { NodeState } from '../../replication/state/node-state.ts'
import { isReservedForOthers, reservedEntryError } from '../../replication/state/regions/reserved-entries.ts'
import { Codec, LimitAlgorithm, type Operation, TTL_MS_MAX } from '../../wire/operations.ts'
import { Status } from '../../wire/results.ts'
import { KeyLimits } from './key-limits.ts'

/**
 * @param results receives the status and the answer for the client
 * @param effects receives the set that logs the new state, unless the call costs 0
 * @returns no entry to store for a call of cost 0, which only queries the limit
 * @throws CacheError INVALID_ARGUMENT, WRONG_TYPE
 */
export function decideLimitedCall(
  { engine }: Pick<NodeState, 'engine'>,
  partition: number,
  op: Operation,
  body: Uint8Array,
  nowMs: number,
  results: ByteWriter,
  effects: ByteWriter,
): GuardDecision {
  checkCall(op)
  const { mode: algorithm, limit, windowMs, cost, blockMs } = op
  const call = { algorithm, limit, windowMs, cost, blockMs }
  const hash = engine.hashKey(op.regionId, body, op.keyStart, op.keyEnd)
  const entry = engine.find(partition, op.regionId, hash, body, op.keyStart, op.keyEnd)
  if (isReservedForOthers(engine, entry, op.roles, nowMs))
    throw reservedEntryError('this key holds an entry that is')
  const scratch = new ByteWriter(64)
  let limits = new KeyLimits()
  if (isPresent(engine, entry, nowMs)) {
    engine.copyValue(entry, scratch)
    limits = KeyLimits.read(scratch.toBytes(), windowMs)
  }
  const { isAllowed, remaining, resetMs, retryMs, refused } = limits.decide(call, nowMs)
  results.uint8(Status.ok)
  results.uint8(isAllowed ? 1 : 0)
  results.varint(remaining)
  results.varint(Math.ceil(resetMs - nowMs))
  results.varint(Math.ceil(retryMs - nowMs))
  results.varint(refused)
  if (op.cost === 0) return { isAllowed, stored: undefined }
  const fields = {
    codec: Codec.bytes,
    createdAtMs: nowMs,
    stamp: engine.invalidationStamps.highest,
    expiresAtMs: limits.endMs,
    graceMs: 0,
    tagCount: 0,
    tags: undefined,
    tagsStart: 0,
    tagsEnd: 0,
  }
  writeSetStart(effects, undefined, Number.NaN, op.regionId, body, op.keyStart, op.keyEnd, fields, false)
  scratch.clear()
  limits.write(scratch)
  const value = scratch.toBytes()
  effects.blob(value)
  return { isAllowed, stored: { fields, value } }
}

function checkCall({ mode, limit, windowMs, cost, blockMs }: Operation): void {
  const isValid =
    mode <= LimitAlgorithm.tokenBucket &&
    limit >= 1 &&
    cost <= limit &&
    windowMs >= 1 &&
    windowMs <= TTL_MS_MAX &&
    blockMs <= TTL_MS_MAX
  if (isValid) return
  throw invalidArgument(
    `a rate limit of ${limit} in ${windowMs} ms with a cost of ${cost} and a block of ${blockMs} ms, by algorithm ${mode}`,
  )
}
