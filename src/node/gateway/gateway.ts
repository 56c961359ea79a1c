/**
 * Serves the unary gRPC calls through a cache client inside the node, so that they take the same read and write paths
 * as the calls of other clients. The client routes each operation to the node that owns the key. It reaches this node
 * without a socket.
 *
 * Calls made in the same turn of the event loop are batched, as in any client. Values pass through as they are stored.
 *
 * A direct path to the node's handlers would have to repeat routing, retries, deadlines, operation ids, large values
 * and limits. With a client, even a node without a role serves unary calls.
 *
 * A conditional delete is a call of its own. As a field of `Delete`, the condition would be ignored by a node that does
 * not know that field.
 */

import { RegionCalls } from '../../client/calls/region-calls.ts'
import type { RawValue } from '../../client/codecs/raw-value.ts'
import type { Entry } from '../../client/operations/entry.ts'
import type { SetOptions } from '../../client/options/client-options.ts'
import { deleteMatching } from '../../client/searches/invalidation.ts'
import { CONCURRENT_PAGES } from '../../client/searches/scan.ts'
import { CacheError, invalidArgument, toCacheError } from '../../kernel/errors.ts'
import { type TransferBudget, UNBUDGETED_BYTES_MAX } from '../../kernel/memory/transfer-budget.ts'
import type * as api from '../../wire/services/cache-service.ts'
import { runAtomic } from './atomic-call.ts'
import type { RegionClients } from './gateway-client.ts'
import { acquireLock, extendLock, releaseLock } from './lock-calls.ts'
import {
  callOptions,
  conditionOf,
  counterOptions,
  entryOptions,
  rateLimitOptions,
  readOptions,
  writeOptions,
} from './request-options.ts'
import { messageBytes, rateLimitReply, rawValueOf, valueMessage } from './value-message.ts'

const BATCH_OPERATIONS_MAX = 10_000
/** A batch runs this many operations at a time. Each takes about 4 kB of heap, for which a full node would evict. */
const OPERATIONS_PER_ROUND = 500
/**
 * The limit for the total size of the values that a batch reads. Without it, a small request could ask for a large
 * value thousands of times.
 */
const BATCH_READ_BYTES_MAX = 256 * 1024 * 1024
/** What a key of a scan counts as in the budget for transfers. */
const SCANNED_KEY_BYTES = 64
const SCAN_LIMIT_DEFAULT = 1_000
const SCAN_LIMIT_MAX = 10_000
/** Larger pages would make a scan a large transfer, for which a full node first collects garbage (transfer-budget.ts). */
const SCAN_PAGE_KEYS_MAX = 5_000

export class Gateway implements api.CacheService {
  readonly #clients: RegionClients
  readonly #valueBytesMax: number
  readonly #transfers: TransferBudget | undefined
  /** The bytes of the values in the reply so far. With a budget, each call has its own gateway. */
  #replyBytes = 0

  constructor(clients: RegionClients, valueBytesMax: number, transfers?: TransferBudget) {
    this.#transfers = transfers
    this.#clients = clients
    this.#valueBytesMax = valueBytesMax
  }

  async get(request: api.GetRequest, call: api.CallContext): Promise<api.GetReply> {
    const client = await this.#clients(request.region)
    const entry = await client.getEntry(request.key, {
      ...callOptions(call),
      ...readOptions(request.read),
      allowStale: request.allowStale,
    })
    if (entry === undefined) return { found: false }
    return { found: true, entry: await this.#entryMessage(entry, request.acceptLz4, call) }
  }

  async set(request: api.SetRequest, call: api.CallContext): Promise<api.SetReply> {
    const value = rawValueOf(request.value)
    const when = conditionOf(request.condition)
    const client = await this.#clients(request.region)
    const options: SetOptions = { ...writeOptions(request, call), ...entryOptions(request) }
    if (when === undefined) {
      const version = await client.set(request.key, value, options as SetOptions & { when?: never })
      return { applied: true, version }
    }
    const result = await client.set(request.key, value, { ...options, when })
    if (result.ok) return { applied: true, version: result.version }
    return result.current === undefined
      ? { applied: false }
      : { applied: false, current: await this.#entryMessage(result.current, false, call) }
  }

  async delete(request: api.DeleteRequest, call: api.CallContext): Promise<api.DeleteReply> {
    const client = await this.#clients(request.region)
    return { deleted: await client.delete(request.key, writeOptions(request, call)) }
  }

  async has(request: api.HasRequest, call: api.CallContext): Promise<api.HasReply> {
    const client = await this.#clients(request.region)
    return { found: await client.has(request.key, { ...callOptions(call), ...readOptions(request.read) }) }
  }

  async expire(request: api.ExpireRequest, call: api.CallContext): Promise<api.ExpireReply> {
    const client = await this.#clients(request.region)
    return { found: await client.expire(request.key, request.ttlMs, writeOptions(request, call)) }
  }

  async increment(request: api.IncrementRequest, call: api.CallContext): Promise<api.IncrementReply> {
    const client = await this.#clients(request.region)
    const options = { ...writeOptions(request, call), ...counterOptions(request) }
    return { value: await client.increment(request.key, request.by ?? 1, options) }
  }

  async batch(request: api.BatchRequest, call: api.CallContext): Promise<api.BatchReply> {
    const { operations, region } = request
    if (operations.length > BATCH_OPERATIONS_MAX) {
      throw invalidArgument(
        `the batch has ${operations.length} operations; at most ${BATCH_OPERATIONS_MAX} are allowed`,
      )
    }
    if (operations.some(({ getAndDelete }) => getAndDelete)) await this.#awaitBudget(call)
    let readBytes = 0
    const run = async (operation: api.BatchOperation): Promise<api.BatchResult> => {
      try {
        const result = await this.#runOperation(operation, region, call)
        const bytes = result.get?.entry?.value.data.length ?? 0
        if (bytes > 0 && readBytes >= BATCH_READ_BYTES_MAX)
          throw new CacheError(
            'VALUE_TOO_LARGE',
            `the batch reads more than ${BATCH_READ_BYTES_MAX} bytes: split it`,
          )
        readBytes += bytes
        return result
      } catch (error) {
        const { code, message, retryable } = toCacheError(error)
        return { error: { code, message, retryable } }
      }
    }
    const results: api.BatchResult[] = []
    let roundSize = OPERATIONS_PER_ROUND
    while (results.length < operations.length) {
      const round = await Promise.all(operations.slice(results.length, results.length + roundSize).map(run))
      results.push(...round)
      // During an outage, the rest runs at once, so that the timeouts of the rounds do not add up.
      if (round.some(({ error }) => error?.retryable || error?.code === 'OUTCOME_UNKNOWN'))
        roundSize = operations.length
    }
    return { results }
  }

  async scan(request: api.ScanRequest, call: api.CallContext): Promise<api.ScanReply> {
    const { pattern, cursor } = request
    const limit = request.limit === 0 ? SCAN_LIMIT_DEFAULT : Math.min(request.limit, SCAN_LIMIT_MAX)
    const client = await this.#clients(request.region)
    const batchSize = Math.min(limit, SCAN_PAGE_KEYS_MAX)
    // The pages that the scan reads ahead take more memory than its reply.
    await this.#transfers?.take('reply', call.signal, CONCURRENT_PAGES * batchSize * SCANNED_KEY_BYTES)
    const keys: string[] = []
    const scan = client.scan(pattern === '' ? undefined : pattern, {
      ...callOptions(call),
      batchSize,
      ...(cursor === '' ? {} : { cursor }),
    })
    let pageCursor = scan.cursor
    for await (const key of scan) {
      // A later call can resume only at the start of a page. So stop when the cursor changes, which happens at the
      // first key of each page.
      if (keys.length >= limit && scan.cursor !== pageCursor) return { keys, cursor: scan.cursor }
      pageCursor = scan.cursor
      keys.push(key)
    }
    return { keys, cursor: '' }
  }

  async clear(request: api.ClearRequest, call: api.CallContext): Promise<api.ClearReply> {
    const client = await this.#clients(request.region, request.prefix)
    return { removed: await client.clear(callOptions(call)) }
  }

  async stats(request: api.StatsRequest): Promise<api.StatsReply> {
    const client = await this.#clients(request.region)
    return { json: JSON.stringify(await client.stats()) }
  }

  async touch(request: api.TouchRequest, call: api.CallContext): Promise<api.TouchReply> {
    const client = await this.#clients(request.region)
    return { found: await client.touch(request.key, writeOptions(request, call)) }
  }

  async getAndDelete(
    request: api.GetAndDeleteRequest,
    call: api.CallContext,
  ): Promise<api.GetAndDeleteReply> {
    await this.#awaitBudget(call)
    return this.#getAndDelete(request, call)
  }

  async deleteIf(request: api.DeleteIfRequest, call: api.CallContext): Promise<api.DeleteReply> {
    const { key, version } = request
    if (version === null) throw invalidArgument('DeleteIf needs the version that Get or Set returned')
    const client = await this.#clients(request.region)
    return { deleted: await client.delete(key, { ...writeOptions(request, call), when: { version } }) }
  }

  async atomic(request: api.AtomicRequest, call: api.CallContext): Promise<api.AtomicReply> {
    return runAtomic(await this.#clients(request.region), request, call, this.#valueBytesMax)
  }

  async invalidateTags(request: api.InvalidateTagsRequest, call: api.CallContext): Promise<object> {
    const client = await this.#clients(request.region)
    const mode = request.keepStale ? 'stale' : 'delete'
    await client.invalidateTags(request.tags, { ...callOptions(call), mode })
    return {}
  }

  async invalidatePattern(
    request: api.InvalidatePatternRequest,
    call: api.CallContext,
  ): Promise<api.ClearReply> {
    const { core, handle } = await this.#clients(request.region)
    if (request.pattern === '') throw invalidArgument('InvalidatePattern needs a pattern, such as "user:*"')
    // The client's public `invalidate` is not used, because it takes no signal and would continue after the deadline.
    return {
      removed: await deleteMatching(new RegionCalls(core, handle), request.pattern, callOptions(call)),
    }
  }

  async rateLimit(request: api.RateLimitRequest, call: api.CallContext): Promise<api.RateLimitReply> {
    const client = await this.#clients(request.region)
    const options = { ...writeOptions(request, call), ...rateLimitOptions(request) }
    return rateLimitReply(await client.rateLimit(request.key, options))
  }

  acquireLock(request: api.AcquireLockRequest, call: api.CallContext): Promise<api.AcquireLockReply> {
    return acquireLock(this.#clients, request, call)
  }

  extendLock(request: api.HeldLockRequest, call: api.CallContext): Promise<api.ExtendLockReply> {
    return extendLock(this.#clients, request, call)
  }

  releaseLock(request: api.HeldLockRequest, call: api.CallContext): Promise<api.ReleaseLockReply> {
    return releaseLock(this.#clients, request, call)
  }

  async publish(request: api.PublishRequest, call: api.CallContext): Promise<api.PublishReply> {
    const value = rawValueOf(request.value, 'a message')
    const client = await this.#clients(request.region)
    return { receivers: await client.publish(request.channel, value, callOptions(call)) }
  }

  async #runOperation(
    operation: api.BatchOperation,
    region: string,
    call: api.CallContext,
  ): Promise<api.BatchResult> {
    const withRegion = <T extends { readonly region: string }>(request: T): T =>
      request.region === '' ? { ...request, region } : request
    if (operation.get) return { get: await this.get(withRegion(operation.get), call) }
    if (operation.set) return { set: await this.set(withRegion(operation.set), call) }
    if (operation.delete) return { delete: await this.delete(withRegion(operation.delete), call) }
    if (operation.has) return { has: await this.has(withRegion(operation.has), call) }
    if (operation.expire) return { expire: await this.expire(withRegion(operation.expire), call) }
    if (operation.increment) return { increment: await this.increment(withRegion(operation.increment), call) }
    if (operation.touch) return { touch: await this.touch(withRegion(operation.touch), call) }
    if (operation.getAndDelete)
      return { getAndDelete: await this.#getAndDelete(withRegion(operation.getAndDelete), call) }
    if (operation.deleteIf) return { deleteIf: await this.deleteIf(withRegion(operation.deleteIf), call) }
    if (operation.rateLimit) return { rateLimit: await this.rateLimit(withRegion(operation.rateLimit), call) }
    throw invalidArgument('an operation of the batch is empty, or unknown to this release')
  }

  /** Waits while unary calls exceed their budget. A call that deletes what it returns must wait before it deletes. */
  async #awaitBudget({ signal }: api.CallContext): Promise<void> {
    await this.#transfers?.take('reply', signal, 0)
  }

  async #getAndDelete(
    request: api.GetAndDeleteRequest,
    call: api.CallContext,
  ): Promise<api.GetAndDeleteReply> {
    const client = await this.#clients(request.region)
    this.#transfers?.requireShare('reply', call.signal)
    const value = await client.getAndDelete(request.key, writeOptions(request, call))
    if (value === undefined) return { found: false }
    const missingBytes = this.#addToReply(value, request.acceptLz4, call)
    // The entry is gone, so its value must neither wait past the deadline nor be refused.
    this.#transfers?.add('reply', call.signal, missingBytes)
    return { found: true, value: this.#valueMessage(value, request.acceptLz4, call) }
  }

  /**
   * Counts the value, and returns the bytes that the reply must still get from the budget. A large value has got most
   * of them before its download.
   */
  #addToReply(value: RawValue, acceptLz4: boolean, { signal, own }: api.CallContext): number {
    own?.(value.bytes)
    const bytes = Math.min(messageBytes(value, acceptLz4), this.#valueBytesMax)
    this.#replyBytes += bytes
    if (this.#transfers === undefined || this.#replyBytes <= UNBUDGETED_BYTES_MAX) return 0
    return Math.max(0, Math.min(bytes, this.#replyBytes - this.#transfers.valueBytesOf('reply', signal)))
  }

  #valueMessage(value: RawValue, acceptLz4: boolean, { own }: api.CallContext): api.ValueMessage {
    const message = valueMessage(value, acceptLz4, this.#valueBytesMax)
    if (message.data !== value.bytes) own?.(message.data)
    return message
  }

  async #entryMessage(
    entry: Entry<RawValue>,
    acceptLz4: boolean,
    call: api.CallContext,
  ): Promise<api.EntryMessage> {
    const missingBytes = this.#addToReply(entry.value, acceptLz4, call)
    if (missingBytes > 0)
      await this.#transfers?.take('reply', call.signal, missingBytes, entry.value.bytes.length)
    return {
      value: this.#valueMessage(entry.value, acceptLz4, call),
      version: entry.version,
      createdAtMs: entry.createdAt,
      expiresAtMs: entry.expiresAt ?? 0,
      tags: entry.tags,
    }
  }
}
