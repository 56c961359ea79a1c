/**
 * Describes the unary calls of proto/cache.proto as plain objects and functions that do not depend on gRPC. The gateway
 * implements these calls, and an adapter exposes them over gRPC. The streaming calls are in cache-streams.ts.
 *
 * Fields have their proto names in camel case, and enum values are represented by their names.
 */

export type EncodingName = 'BYTES' | 'MSGPACK' | 'JSON' | 'TEXT' | 'COUNTER' | 'CUSTOM' | 'ENCRYPTED'
export type ReadName =
  'READ_DEFAULT' | 'READ_PRIMARY' | 'READ_REPLICA' | 'READ_NEAREST' | 'READ_MAJORITY' | 'READ_LINEARIZABLE'
export type AlgorithmName = 'ALGORITHM_FIXED' | 'ALGORITHM_SLIDING' | 'ALGORITHM_TOKEN_BUCKET'
export type DurabilityName = 'DURABILITY_DEFAULT' | 'DURABILITY_ONE' | 'DURABILITY_QUORUM' | 'DURABILITY_ALL'

export interface ValueMessage {
  readonly data: Uint8Array
  readonly encoding: EncodingName
  readonly lz4: boolean
}

export interface VersionMessage {
  readonly partitionEpoch: number
  readonly sequence: number
}

export interface EntryMessage {
  readonly value: ValueMessage
  readonly version: VersionMessage
  readonly createdAtMs: number
  readonly expiresAtMs: number
  readonly tags: readonly string[]
}

/** The condition of a write. `when` says which field of the protobuf `oneof` is set. */
export interface ConditionMessage {
  readonly when?: 'absent' | 'present' | 'version'
  readonly version?: VersionMessage | null
}

interface Target {
  readonly region: string
  readonly key: string
}

export interface GetRequest extends Target {
  readonly read: ReadName
  readonly allowStale: boolean
  readonly acceptLz4: boolean
}
export interface GetReply {
  readonly found: boolean
  readonly entry?: EntryMessage
}

export interface SetRequest extends Target {
  readonly value: ValueMessage | null
  readonly ttlMs?: number
  readonly durability: DurabilityName
  readonly condition: ConditionMessage | null
  readonly tags: readonly string[]
}
export interface SetReply {
  readonly applied: boolean
  readonly version?: VersionMessage
  readonly current?: EntryMessage
}

export interface DeleteRequest extends Target {
  readonly durability: DurabilityName
}
export interface DeleteReply {
  readonly deleted: boolean
}

export interface HasRequest extends Target {
  readonly read: ReadName
}
export interface HasReply {
  readonly found: boolean
}

export interface ExpireRequest extends Target {
  readonly ttlMs: number
  readonly durability: DurabilityName
}
export interface ExpireReply {
  readonly found: boolean
}

export interface IncrementRequest extends Target {
  readonly by?: number
  readonly initial?: number
  readonly ttlMs?: number
  readonly durability: DurabilityName
}
export interface IncrementReply {
  readonly value: number
}

export interface TouchRequest extends Target {
  readonly durability: DurabilityName
}
export interface TouchReply {
  readonly found: boolean
}

export interface GetAndDeleteRequest extends Target {
  readonly durability: DurabilityName
  readonly acceptLz4: boolean
}
export interface GetAndDeleteReply {
  readonly found: boolean
  readonly value?: ValueMessage
}

export interface DeleteIfRequest extends Target {
  readonly version: VersionMessage | null
  readonly durability: DurabilityName
}

export interface RateLimitRequest extends Target {
  readonly limit: number
  readonly windowMs: number
  readonly cost?: number
  readonly algorithm: AlgorithmName
  readonly blockForMs?: number
  readonly durability: DurabilityName
}
export interface RateLimitReply {
  readonly allowed: boolean
  readonly remaining: number
  readonly resetAtMs: number
  readonly retryAfterMs: number
}

/** One operation of a batch. `operation` says which field of the protobuf `oneof` is set. */
export interface BatchOperation {
  readonly operation?: keyof BatchMembers
  readonly get?: GetRequest
  readonly set?: SetRequest
  readonly delete?: DeleteRequest
  readonly has?: HasRequest
  readonly expire?: ExpireRequest
  readonly increment?: IncrementRequest
  readonly touch?: TouchRequest
  readonly getAndDelete?: GetAndDeleteRequest
  readonly deleteIf?: DeleteIfRequest
  readonly rateLimit?: RateLimitRequest
}
export interface BatchMembers {
  get: GetReply
  set: SetReply
  delete: DeleteReply
  has: HasReply
  expire: ExpireReply
  increment: IncrementReply
  touch: TouchReply
  getAndDelete: GetAndDeleteReply
  deleteIf: DeleteReply
  rateLimit: RateLimitReply
}
export interface BatchRequest {
  readonly operations: readonly BatchOperation[]
  readonly region: string
}
export interface ErrorMessage {
  readonly code: string
  readonly message: string
  readonly retryable: boolean
}
export type BatchResult = Partial<BatchMembers> & { readonly error?: ErrorMessage }
export interface BatchReply {
  readonly results: readonly BatchResult[]
}

export type AtomicWrite = Pick<BatchOperation, 'set' | 'delete' | 'increment' | 'getAndDelete' | 'rateLimit'>
export interface AtomicRequest {
  readonly region: string
  readonly checks: readonly { readonly key: string; readonly condition: ConditionMessage | null }[]
  readonly writes: readonly AtomicWrite[]
  readonly durability: DurabilityName
}
export interface AtomicReply {
  readonly applied: boolean
  readonly results?: readonly BatchResult[]
  readonly failedCheck?: number
  readonly refusedBy?: { readonly key: string; readonly rateLimit: RateLimitReply }
}

export interface ScanRequest {
  readonly region: string
  readonly pattern: string
  readonly cursor: string
  readonly limit: number
}
export interface ScanReply {
  readonly keys: readonly string[]
  readonly cursor: string
}

export interface ClearRequest {
  readonly region: string
  readonly prefix: string
}
export interface ClearReply {
  readonly removed: number
}

export interface StatsRequest {
  readonly region: string
}
export interface StatsReply {
  readonly json: string
}

export interface InvalidateTagsRequest {
  readonly region: string
  readonly tags: readonly string[]
  readonly keepStale: boolean
}

export interface InvalidatePatternRequest {
  readonly region: string
  readonly pattern: string
}

export interface AcquireLockRequest extends Target {
  readonly ttlMs?: number
  readonly waitMs: number
}
export interface AcquireLockReply {
  readonly acquired: boolean
  readonly handle?: string
  readonly fencingToken?: string
  readonly validForMs?: number
}
/** The request of the calls ExtendLock and ReleaseLock. */
export interface HeldLockRequest {
  readonly handle: string
}
export interface ExtendLockReply {
  readonly validForMs: number
}
export interface ReleaseLockReply {
  readonly released: boolean
}

export interface PublishRequest {
  readonly region: string
  readonly channel: string
  readonly value: ValueMessage | null
}
export interface PublishReply {
  readonly receivers: number
}

/** Deadline and cancellation of a call. */
export interface CallContext {
  /** The time left until the call's deadline, or undefined to use the default timeout. */
  readonly timeoutMs: number | undefined
  /** Aborts when the caller cancels the call, and at the latest when the reply has been sent. */
  readonly signal: AbortSignal
  /** Takes over bytes that only the reply uses, to free them once it is encoded or the call has failed. */
  readonly own?: ((bytes: Uint8Array) => void) | undefined
}

/** The unary calls of the cache service. Each method rejects with a CacheError when it fails. */
export interface CacheService {
  get(request: GetRequest, call: CallContext): Promise<GetReply>
  set(request: SetRequest, call: CallContext): Promise<SetReply>
  delete(request: DeleteRequest, call: CallContext): Promise<DeleteReply>
  has(request: HasRequest, call: CallContext): Promise<HasReply>
  expire(request: ExpireRequest, call: CallContext): Promise<ExpireReply>
  increment(request: IncrementRequest, call: CallContext): Promise<IncrementReply>
  batch(request: BatchRequest, call: CallContext): Promise<BatchReply>
  scan(request: ScanRequest, call: CallContext): Promise<ScanReply>
  clear(request: ClearRequest, call: CallContext): Promise<ClearReply>
  stats(request: StatsRequest, call: CallContext): Promise<StatsReply>
  touch(request: TouchRequest, call: CallContext): Promise<TouchReply>
  getAndDelete(request: GetAndDeleteRequest, call: CallContext): Promise<GetAndDeleteReply>
  deleteIf(request: DeleteIfRequest, call: CallContext): Promise<DeleteReply>
  atomic(request: AtomicRequest, call: CallContext): Promise<AtomicReply>
  invalidateTags(request: InvalidateTagsRequest, call: CallContext): Promise<object>
  invalidatePattern(request: InvalidatePatternRequest, call: CallContext): Promise<ClearReply>
  rateLimit(request: RateLimitRequest, call: CallContext): Promise<RateLimitReply>
  acquireLock(request: AcquireLockRequest, call: CallContext): Promise<AcquireLockReply>
  extendLock(request: HeldLockRequest, call: CallContext): Promise<ExtendLockReply>
  releaseLock(request: HeldLockRequest, call: CallContext): Promise<ReleaseLockReply>
  publish(request: PublishRequest, call: CallContext): Promise<PublishReply>
}

/** Invokes a method of `CacheService` on behalf of `caller`. */
export type CacheCalls<Caller> = (
  method: keyof CacheService,
  request: object,
  call: CallContext,
  caller: Caller,
) => Promise<object>
