/**
 * The rules of the budget for connections (connection-budget.ts) for gRPC streams that share one TCP connection.
 *
 * From Node.js 24 on, node:http2 sends nothing of a stream while an older one has data. It also puts all replies into
 * one write, which ends late on a slow link. So a stream can wait for long although its caller keeps reading.
 */

/** The TCP connection of a stream of node:http2. */
export interface Http2Connection {
  /** Returns whether its flow-control window or its socket can take no more bytes of any stream. */
  isFull(): boolean
  /** Returns how many bytes the kernel has taken. */
  sentBytes(): number
}

export interface Sibling {
  /** The peer's address and port, which identify the TCP connection. */
  readonly address: string
  readonly bytes: number
  connection: Http2Connection | undefined
  sentBytesAtCheck: number
  /** Whether many streams of its TCP connection held or awaited bytes at the last check. */
  isOneOfMany: boolean
}

const FEW_STREAMS_MAX = 8
const BYTES_PER_MS_MIN = 512

/** Returns how much of the stream's wait is explained by what its full connection has sent since the last check. */
export function takeExcusedMs(stream: Sibling): number {
  const { connection, sentBytesAtCheck } = stream
  if (connection === undefined) return 0
  stream.sentBytesAtCheck = connection.sentBytes()
  return connection.isFull() ? Math.max(0, stream.sentBytesAtCheck - sentBytesAtCheck) / BYTES_PER_MS_MIN : 0
}

/**
 * Sets `isOneOfMany` for all streams that hold more than their allowance, or wait for room.
 * @returns the bytes of the streams for which it is true
 */
export function markSiblings(streams: ReadonlySet<Sibling>): number {
  const counts = new Map<string, number>()
  for (const { address } of streams) counts.set(address, 1 + (counts.get(address) ?? 0))
  let bytes = 0
  for (const stream of streams) {
    stream.isOneOfMany = (counts.get(stream.address) ?? 0) > FEW_STREAMS_MAX
    if (stream.isOneOfMany) bytes += stream.bytes
  }
  return bytes
}
