/**
 * HTTP/2 settings shared by both ends of an Exchange stream.
 *
 * - The dialling end has a wide flow-control window, so that a batch or a medium-sized value needs no round trip for
 *   window updates. The accepting end opens a wide window for other nodes, for the operations stream of each
 *   authenticated client, and for the first BULK_STREAMS_WIDE bulk streams. The first FAR_STREAMS_WIDE streams from
 *   other sites get 4 MiB. All other streams keep HTTP/2's 64 KiB, unless they share a connection with a stream that
 *   has a wider window. A node buffers at most one window of data for a stream that it is not reading.
 * - Keepalive pings detect a hanging or unreachable peer within `KEEPALIVE_TIME_MS + KEEPALIVE_TIMEOUT_MS`. Unused
 *   streams between nodes are pinged less often (keepalive.ts).
 */

import { FRAME_BYTES_MAX, FRAME_HEADROOM, RESPONSE_BYTES_MAX } from '../../wire/frames.ts'
import type { StreamService } from '../../wire/transport.ts'

export const EXCHANGE_PATHS: Readonly<Record<StreamService, string>> = {
  cache: '/ringcache.v1.Cache/Exchange',
  cluster: '/ringcache.v1.Cluster/Exchange',
}

/**
 * The size limits in bytes for a gRPC message on an Exchange stream. The accepting end receives up to
 * MESSAGE_BYTES_MAX, and the dialling end up to ANSWER_BYTES_MAX.
 */
export const MESSAGE_BYTES_MAX: number = FRAME_BYTES_MAX + FRAME_HEADROOM
export const ANSWER_BYTES_MAX: number = RESPONSE_BYTES_MAX + FRAME_HEADROOM
/**
 * The size of the enlarged HTTP/2 flow-control window, which limits the bytes that are in flight or unread.
 *
 * nghttp2 renews a window only after half of it is used, so the size is chosen to fit 1 MiB of values and their keys
 * into one half. An even larger window is slower on loopback, because buffered data costs memory and garbage
 * collection.
 */
export const WINDOW_BYTES: number = 2304 * 1024
/**
 * The flow-control window that a node gives to a client's bulk stream (the stream for large values), and the number of
 * streams that may have this window at a time.
 */
export const BULK_WINDOW_BYTES: number = 1024 * 1024
export const BULK_STREAMS_WIDE = 64
/**
 * The flow-control window for streams that bring in changes from another cluster (site), and the number of streams that
 * may have this window at a time. The window allows at least 10 MB/s at a round-trip time of 200 ms.
 */
export const FAR_WINDOW_BYTES: number = 4 * 1024 * 1024
export const FAR_STREAMS_WIDE = 16
/**
 * The flow-control window that a relay gives to the tunnel of a client, and the number of tunnels that may have this
 * window at a time.
 */
export const RELAY_WINDOW_BYTES: number = 512 * 1024
export const RELAY_STREAMS_WIDE = 16
/**
 * The window that a relay gives to the target of a tunnel. It keeps HTTP/2's default, because nodes are close to each
 * other, and the relay holds a whole window for each client that does not read.
 */
export const NARROW_WINDOW_BYTES: number = 65_535
/**
 * The maximum size of an HTTP/2 DATA frame. The default of 16 KiB would split a large value into many small pieces,
 * each with its own event.
 */
export const DATA_FRAME_BYTES_MAX: number = 256 * 1024
export const KEEPALIVE_TIME_MS = 2_000
export const KEEPALIVE_TIMEOUT_MS = 3_000

/** `send` returns false while a stream's queue is larger than this, in bytes. */
export const QUEUE_HIGH_BYTES: number = 512 * 1024
