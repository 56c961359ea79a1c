/** Converts the fields of gRPC requests into options of the cache client. The client validates the values. */

import type {
  CallOptions,
  IncrementOptions,
  ReadOptions,
  SetOptions,
  WriteOptions,
} from '../../client/options/client-options.ts'
import type { RateLimitOptions } from '../../client/options/methods.ts'
import { invalidArgument } from '../../kernel/errors.ts'
import type { Durability, ReadKind } from '../../topology/topology.ts'
import type * as api from '../../wire/services/cache-service.ts'

/** Upper bound of an operation's timeout, even if the caller would wait longer. */
const TIMEOUT_MAX_MS = 30_000

const READ_KINDS: Readonly<Record<api.ReadName, ReadKind | undefined>> = {
  READ_DEFAULT: undefined,
  READ_PRIMARY: 'primary',
  READ_REPLICA: 'replica',
  READ_NEAREST: 'nearest',
  READ_MAJORITY: 'majority',
  READ_LINEARIZABLE: 'linearizable',
}
const DURABILITIES: Readonly<Record<api.DurabilityName, Durability | undefined>> = {
  DURABILITY_DEFAULT: undefined,
  DURABILITY_ONE: 'one',
  DURABILITY_QUORUM: 'quorum',
  DURABILITY_ALL: 'all',
}
const ALGORITHMS: Readonly<Record<api.AlgorithmName, RateLimitOptions['algorithm']>> = {
  ALGORITHM_FIXED: 'fixed',
  ALGORITHM_SLIDING: 'sliding',
  ALGORITHM_TOKEN_BUCKET: 'token-bucket',
}

export function callOptions({ timeoutMs, signal }: api.CallContext): CallOptions {
  return timeoutMs === undefined ? { signal } : { signal, timeout: Math.min(timeoutMs, TIMEOUT_MAX_MS) }
}

export function writeOptions(
  request: { readonly durability: api.DurabilityName },
  call: api.CallContext,
): WriteOptions {
  const durability = DURABILITIES[request.durability]
  return durability === undefined ? callOptions(call) : { ...callOptions(call), durability }
}

export function readOptions(name: api.ReadName): Pick<ReadOptions, 'read'> {
  const kind = READ_KINDS[name]
  return kind === undefined ? {} : { read: kind }
}

export function conditionOf(condition: api.ConditionMessage | null): SetOptions['when'] {
  if (condition?.when === undefined) return undefined
  if (condition.when !== 'version') return condition.when
  return { version: condition.version ?? { partitionEpoch: 0, sequence: 0 } }
}

export function entryOptions({ ttlMs, tags }: api.SetRequest): Pick<SetOptions, 'ttl' | 'tags'> {
  return { ...(ttlMs === undefined ? {} : { ttl: ttlMs }), ...(tags.length === 0 ? {} : { tags }) }
}

export function counterOptions({
  initial,
  ttlMs,
}: api.IncrementRequest): Pick<IncrementOptions, 'initial' | 'ttl'> {
  return { ...(initial === undefined ? {} : { initial }), ...(ttlMs === undefined ? {} : { ttl: ttlMs }) }
}

export function rateLimitOptions(request: api.RateLimitRequest): RateLimitOptions {
  const { limit, windowMs, cost = 1, blockForMs } = request
  const algorithm = ALGORITHMS[request.algorithm]
  if (algorithm === undefined)
    throw invalidArgument(`the algorithm ${request.algorithm} is unknown to this release`)
  return {
    limit,
    window: `${windowMs}ms`,
    cost,
    algorithm,
    ...(blockForMs === undefined ? {} : { blockFor: `${blockForMs}ms` }),
  }
}
