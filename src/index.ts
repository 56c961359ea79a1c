/** The main entry point of the ringcache package, which exports the API for applications. */

export type { Cache, StoredCache } from './client/cache.ts'
export type { RetryPolicy } from './client/calls/retry.ts'
export type { SetResult } from './client/calls/shown-entry.ts'
export type { Mismatch, Serializer } from './client/codecs/value-format.ts'
export { connect } from './client/connect.ts'
export type {
  ConnectionEvent,
  ConnectionState,
  LoaderError,
  NotStored,
  StoreError,
} from './client/connection/connection-status.ts'
export type { GivenToken, TokenSource } from './client/connection/credentials.ts'
export type { StandardSchema } from './client/formats/standard-schema.ts'
export type { NodeStats, Stats } from './client/inspection/stats.ts'
export type { KeyArguments, KeyBuilder, KeyPart, KeyPatterns } from './client/keys/key-patterns.ts'
export type {
  GetOrSetOptions,
  Loader,
  LoaderContext,
  LoaderOfMany,
  WrapOptions,
} from './client/loading/load-options.ts'
export type { Lock } from './client/locks/lock.ts'
export type { ChannelPattern } from './client/messages/messaging-calls.ts'
export type { Message, MessageHandler, Subscription } from './client/messages/subscription.ts'
export type { ClientMetrics, RegionMetrics } from './client/observing/client-meter.ts'
export { clientMetrics, prometheusText } from './client/observing/client-metrics.ts'
export type { DurationHistogram } from './client/observing/durations.ts'
export type { Atomic, AtomicExpectation, AtomicResult, RefusedBy } from './client/operations/atomic.ts'
export type { Batch, BatchResult } from './client/operations/batch.ts'
export type { Count } from './client/operations/counters.ts'
export type { AccessControl, Entry } from './client/operations/entry.ts'
export type {
  CallOptions,
  CloseOptions,
  ConnectOptions,
  CountOptions,
  DeleteOptions,
  FallbackOptions,
  GetAndTouchOptions,
  GetOptions,
  IncrementOptions,
  PublishOptions,
  ReadOptions,
  ScanOptions,
  SetOptions,
  VersionCondition,
  WriteOptions,
} from './client/options/client-options.ts'
export type { EmbeddedOptions, EmbeddedRegion } from './client/options/embedded.ts'
export type { EncryptionOptions } from './client/options/encryption.ts'
export type {
  InvalidateTagsOptions,
  LockOptions,
  RateLimitOptions,
  ReencryptOptions,
  ReencryptProgress,
  RemoveOldVersionsOptions,
  SubscribeOptions,
  TryLockOptions,
  UpdateOptions,
  WatchOptions,
  WithLockOptions,
} from './client/options/methods.ts'
export type { KeyVersion, RegionOptions } from './client/options/region-options.ts'
export type { TlsOptions } from './client/options/tls-options.ts'
export {
  type Partitioner,
  type PartitionerOptions,
  type PlacedRegion,
  type PlacingOptions,
  partitioner,
} from './client/partitioner.ts'
export type { RateLimitResult } from './client/rate-limits/rate-limit.ts'
export type { LostRemoval } from './client/removals/removal.ts'
export type { InvalidationStrategy } from './client/searches/invalidation.ts'
export type { Scan } from './client/searches/scan.ts'
export { type DataStore, StoreRefusal, type StoreRow } from './client/stores/data-store.ts'
export type { StoreOptions } from './client/stores/store-options.ts'
export type { OldVersions } from './client/sweeps/old-versions.ts'
export type { UpdateContext } from './client/updates/draft.ts'
export type { Change, KeyPattern, Watch } from './client/watches/watch.ts'
export { CacheError, type ErrorCode } from './kernel/errors.ts'
export { compareVersions, type Version } from './kernel/ids.ts'
export type { Bytes, Duration, TemporalDuration } from './kernel/units.ts'
export type {
  CallMessage,
  LoadMessage,
  NodePart,
  SendMessage,
  StoreMessage,
} from './observability/call-observer.ts'
export type { EncryptionKey, GivenKeys, KeyProvider } from './security/encryption-keys.ts'
export {
  ConsistentHashRing,
  type RingHash,
  type RingMember,
  type RingOptions,
} from './topology/placement/hash-ring.ts'
export type { Durability, ReadKind } from './topology/topology.ts'
