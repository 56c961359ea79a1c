/** What a client's session needs from the node's relay (node/relay/). */

import type { CacheError } from '../kernel/errors.ts'
import type { ConnectionShare } from '../kernel/memory/connection-budget.ts'
import type { FrameStream } from '../wire/transport.ts'
import type { Sighting, Target } from '../wire/tunnel.ts'

export interface RelayPort {
  isSelf(target: Target): boolean
  /** Finds out whether a tunnel to the target would work. The promise never rejects. */
  locate(target: Target): Promise<Sighting>
  /** @throws CacheError UNAVAILABLE if the target is not a running member of this cluster */
  open(target: Target, caller: RelayedCaller): Tunnel
}

/** An authenticated caller that has asked for a tunnel. */
export interface RelayedCaller {
  readonly stream: FrameStream
  /** Both streams of the tunnel count towards this share. */
  readonly share: ConnectionShare
  readonly address: string
  opened(): void
  /** Ends the caller's stream, which in turn closes the tunnel. An error is sent to the caller first. */
  end(error: CacheError | undefined): void
}

export interface Tunnel {
  /** Passes on a frame of the caller. @throws CacheError PROTOCOL_ERROR */
  frame(body: Uint8Array): void
  /** The caller's stream has room again. */
  drained(): void
  /** The caller's stream has ended. */
  close(): void
}
