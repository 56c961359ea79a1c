/**
 * HTTP/2 settings shared by both ends of an Exchange stream.
 *
 * - The dialling end has a large flow-control window, so that values of many MiB arrive without a round trip per 64
 *   KiB. The accepting end opens the same window for other nodes, and 256 KiB for the first BULK_STREAMS_WIDE bulk
 *   streams of clients, and 4 MiB for the first FAR_STREAMS_WIDE streams from other sites. All other
 *   streams keep HTTP/2's 64 KiB, which bounds a node's memory.
 * - Keepalive pings detect a peer that hangs or is unreachable within `KEEPALIVE_TIME_MS + KEEPALIVE_TIMEOUT_MS`. Unused
 *   streams between nodes are pinged less often (keepalive.ts).
 */

import { FRAME_BYTES_MAX, FRAME_HEADROOM } from '../../wire/frames.ts'
import type { StreamService } from '../../wire/transport.ts'

export const EXCHANGE_PATHS: Readonly<Record<StreamService, string>> = {
  cache: '/ringcache.v1.Cache/Exchange',
  cluster: '/ringcache.v1.Cluster/Exchange',
}

/** Largest gRPC message of an Exchange stream, in bytes. */
export const MESSAGE_BYTES_MAX: number = FRAME_BYTES_MAX + FRAME_HEADROOM
/**
 * Bytes that may be in flight or unread. Enough for 8 Gbit/s at a round trip of 1 ms. On loopback, 256 KiB and 1 MiB
 * have the same throughput, and 4 MiB has a third less, because waiting data costs memory and garbage collection.
 */
export const WINDOW_BYTES: number = 1024 * 1024
/** The window of a client's bulk stream at a node, and how many streams have it at a time. */
export const BULK_WINDOW_BYTES: number = 256 * 1024
export const BULK_STREAMS_WIDE = 64
/** The same for streams that import from another site. Enough for 10 MB/s and more at a round trip of 200 ms. */
export const FAR_WINDOW_BYTES: number = 4 * 1024 * 1024
export const FAR_STREAMS_WIDE = 16
/** HTTP/2's default of 16 KiB would split a large value into many small pieces, each with its own event. */
export const DATA_FRAME_BYTES_MAX: number = 256 * 1024
export const KEEPALIVE_TIME_MS = 2_000
export const KEEPALIVE_TIMEOUT_MS = 3_000

/** `send` returns false while a stream's queue is larger than this, in bytes. */
export const QUEUE_HIGH_BYTES: number = 512 * 1024
