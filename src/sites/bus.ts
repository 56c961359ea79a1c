/**
 * A bus carries the messages of one site to the other sites, and treats them as opaque bytes.
 *
 * The bus must preserve the order of the messages that one site sends to another. It may duplicate or lose messages.
 * The receiver detects every loss, because each message states the log range that it covers, and even an idle sender
 * sends a heartbeat every second. The sender records its progress in its own cluster, and counts a message as delivered
 * once `send` has resolved.
 */

import type { Cache } from '../client/cache.ts'

export interface Bus {
  /** Opens the bus when this process is elected to synchronize the region. A failed call is retried after a pause. */
  open(context: BusContext): Promise<BusConnection>
  /**
   * Returns clients of the other sites' clusters, if this bus can reach them directly. `syncAcrossRegions` uses the
   * clients to check which entries have arrived.
   */
  clients?(region: string, site: string): SiteClients
}

export interface SiteClients {
  /** Returns the client for a site. The first call for each site creates the connection. */
  of(peer: BusContext['peers'][number]): Promise<Cache>
  close(): Promise<void>
}

export interface BusContext {
  readonly region: string
  /** The name of this site. */
  readonly site: string
  /**
   * The other sites, with the addresses that `ringcache site add` has recorded. The bus is reopened when this list
   * changes.
   */
  readonly peers: readonly { readonly name: string; readonly address: string }[]
  /** Aborts before `BusConnection.close` is called. The signal can also abort while `Bus.open` is still running. */
  readonly signal: AbortSignal
  /**
   * Imports a message into this site. Call this method in the order of the messages, with or without awaiting earlier
   * calls. The import is retried until it succeeds, and rejects only after `signal` has aborted. Messages from this
   * site itself, from unknown sites or for other regions are ignored.
   */
  receive(message: Uint8Array): Promise<void>
  /**
   * Returns a function that works like `receive`, but imports into another site's cluster through the client `cache`.
   */
  receiverAt(site: string, cache: Cache): (message: Uint8Array) => Promise<void>
  /** Reports a failure from which the bus recovers by itself. */
  report(error: unknown): void
}

export interface BusConnection {
  /** The maximum size of a message on this bus. The sender splits larger messages into parts. */
  readonly messageBytesMax: number
  /**
   * The maximum number of concurrent `send` calls per site. A bus that allows more than one must preserve their order:
   * if a call fails, the calls in flight behind it must fail too.
   */
  readonly inFlightMax: number
  /** Whether every message reaches all sites. In that case, `send` is called with an undefined `site`. */
  readonly isBroadcast: boolean
  /**
   * Sends a message, and resolves once the target site or the broker has it. After a rejection, the sender retries
   * following a pause.
   */
  send(message: Uint8Array, site: string | undefined): Promise<void>
  close(): Promise<void>
}
