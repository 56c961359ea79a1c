/** The dependencies of a connection to a node, and the events that it reports to its `NodeLink`. */

import type { ByteReader } from '../../kernel/bytes.ts'
import type { CacheError } from '../../kernel/errors.ts'
import type { Random } from '../../kernel/random.ts'
import type { Scheduler } from '../../kernel/scheduler.ts'
import type { SlowAddresses } from '../../kernel/timing/connect-limit.ts'
import type { Welcome } from '../../wire/handshake.ts'
import type { Dialer } from '../../wire/transport.ts'
import type { Located } from '../../wire/tunnel.ts'
import type { Call, FailureStage, PendingBudget, PendingRing } from '../calls/pending.ts'
import type { NearStream } from '../near-caches/near-stream.ts'
import type { CopyPool } from './copy-pool.ts'
import type { RouteContext } from './route-context.ts'
import type { TurnClock } from './turn-clock.ts'

export interface ConnectionPorts {
  readonly clock: TurnClock
  readonly scheduler: Scheduler
  readonly random: Random
  readonly dialer: Dialer
  readonly budget: PendingBudget
  readonly copies: CopyPool
  /** The initial time limit of an attempt to connect, in milliseconds. The limit grows after attempts that time out. */
  readonly firstAttemptMs: number
  /** Remembers the addresses that need a longer time limit to connect. */
  readonly slowAddresses: SlowAddresses
}

export interface ConnectionEvents {
  readonly relays: RouteContext
  /** The node has answered a question about another node. */
  onLocated(located: Located): void
  /** Since when transfers of large values have waited without hearing from the node, or `Infinity` if there are none. */
  transfersWaitSinceMs(): number
  /**
   * Returns the authentication token for the next stream, or undefined while it is being fetched. `Connection.renew` is
   * called when the token arrives.
   */
  token(): string | CacheError | undefined
  /** The node did not accept the token. @returns whether another token is available or being fetched */
  onTokenRefused(token: string): boolean
  /** Encodes the HELLO frame, which opens the next stream. */
  hello(lane: 'operations' | 'bulk', token: string): Uint8Array
  /** The node has refused the cluster that HELLO named. @returns the error with which the stream ends */
  onWrongCluster(error: CacheError): CacheError
  /** The node has accepted the stream. @throws CacheError if the node belongs to another cluster */
  onWelcome(welcome: Welcome): void
  /** The stream is open and accepts frames. */
  onReady(): void
  /** A newer topology was pushed. */
  onTopology(bytes: Uint8Array): void
  /** The node pushed the changes since the last topology on this stream. */
  onTopologyChange(r: ByteReader): void
  /** The node refuses calls from now on, or serves them again. */
  onRefusingChanged(isRefusing: boolean): void
  /** Messages arrived for channels to which the client has subscribed. */
  onMessages(r: ByteReader): void
  onFailure(call: Call, slot: number, error: CacheError, stage: FailureStage): void
  /** The node answered an operation that the client had already abandoned or rerouted. */
  answeredLate(ring: PendingRing, requestId: number): void
  /**
   * The client need not wait for operations on earlier streams any more: the node has accepted a newer stream, or the
   * connection is closed for good.
   */
  replaced(ring: PendingRing): void
  /** A write was answered. */
  onWriteAnswered(call: Call, slot: number, near: NearStream | undefined): void
  /** Bytes of a value arrived on a bulk stream. */
  onValueChunk(requestId: number, bytes: Uint8Array): void
  /** The stream's buffer has room again. */
  onDrained(): void
  /** The stream ends, and its unanswered operations are about to be failed. */
  onStreamEnding(): void
  /** The stream was lost, or could not be opened. */
  onStreamLost(error: CacheError): void
}
