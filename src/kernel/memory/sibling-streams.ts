/**
 * The rules of the budget for connections (connection-budget.ts) for gRPC streams that share one TCP connection.
 *
 * node:http2 does not share a busy connection evenly among its streams, and reports replies as sent only late on a slow
 * link. So a stream can wait for seconds although its caller keeps reading.
 */

/** The TCP connection of a stream of node:http2. */
export interface Http2Connection {
  /** Returns whether its flow-control window or its socket can take no more bytes of any stream. */
  isFull(): boolean
  /** Returns how many bytes the kernel has taken. */
  sentBytes(): number
}

export interface Sibling {
  readonly connection: Http2Connection | undefined
  sentBytesAtCheck: number
}

/** A connection with this much to send gains nothing from further replies. */
const CROWDED_BYTES = 512 * 1024
/** A full connection that sends less than 0.5 MB/s does not explain the whole wait of its streams. */
const BYTES_PER_MS_MIN = 512

/** Returns how much of the stream's wait is explained by what its full connection has sent since the last check. */
export function takeExcusedMs(stream: Sibling): number {
  const { connection, sentBytesAtCheck } = stream
  if (connection === undefined) return 0
  stream.sentBytesAtCheck = connection.sentBytes()
  return connection.isFull() ? Math.max(0, stream.sentBytesAtCheck - sentBytesAtCheck) / BYTES_PER_MS_MIN : 0
}

/** What the streams of each TCP connection hold together. The peer's address and port identify the connection. */
export class BytesByAddress {
  /** The sum over the connections on which several streams hold much together. */
  crowdedBytes = 0
  readonly #sums = new Map<string, { bytes: number; count: number }>()

  /** Records that a stream now holds `bytes` instead of `formerBytes`. */
  change(address: string, formerBytes: number, bytes: number): void {
    const sum = this.#sums.get(address) ?? { bytes: 0, count: 0 }
    if (sum.count > 1 && sum.bytes >= CROWDED_BYTES) this.crowdedBytes -= sum.bytes
    sum.bytes += bytes - formerBytes
    sum.count += Math.sign(bytes) - Math.sign(formerBytes)
    if (sum.count > 1 && sum.bytes >= CROWDED_BYTES) this.crowdedBytes += sum.bytes
    if (sum.count === 0) this.#sums.delete(address)
    else this.#sums.set(address, sum)
  }

  /** Returns whether the other streams of the connection hold much, beside one that holds `ownBytes`. */
  isCrowded(address: string, ownBytes: number): boolean {
    return (this.#sums.get(address)?.bytes ?? 0) - ownBytes >= CROWDED_BYTES
  }
}
