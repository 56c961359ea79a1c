/**
 * Holds a large unary request back until the node has memory for it, because grpc-js would buffer every request
 * immediately. While a request waits, HTTP/2 flow control stops its sender.
 */

import type { ServerHttp2Stream } from 'node:http2'
import { CacheError, toCacheError } from '../../../kernel/errors.ts'
import { type TransferBudget, UNBUDGETED_BYTES_MAX } from '../../../kernel/memory/transfer-budget.ts'
import type { Refusal } from '../../../kernel/refusal-log.ts'
import { noteAllocated } from '../../system/allocated-bytes.ts'
import { bigEndianAt, PREFIX_BYTES } from '../message-framing.ts'
import { awaitsCaller, transferCallerOf } from './call-transfer.ts'

/**
 * The maximum number of bytes that can arrive on an unread stream: the flow-control window plus the stream buffer of
 * Node.js.
 */
const UNREAD_BYTES_MAX = 128 * 1024
/**
 * A stream that is idle for this long is destroyed, which frees the memory reserved for a stalled caller. A request
 * that is only waiting for memory is not affected, because that wait has a shorter time limit.
 */
const STALL_MS = 45_000

export interface GatePorts {
  readonly budget: TransferBudget
  readonly messageBytesMax: number
  /** @throws CacheError UNAUTHENTICATED */
  authenticate(): Promise<unknown>
  refused(refusal: Refusal): void
}

/**
 * Reserves memory for a large request, and resolves when grpc-js may read the stream.
 * @throws CacheError if the caller is not authenticated, or `TransferBudget.take` refuses the reservation
 */
export async function admitRequest(
  stream: ServerHttp2Stream,
  { budget, messageBytesMax, authenticate, refused }: GatePorts,
): Promise<void> {
  stream.on('timeout', () => {
    // Destroy the stream only if the caller has stalled. A call that the node is still working on has its own deadline.
    if (awaitsCaller(stream)) stream.destroy()
  })
  stream.setTimeout(STALL_MS)
  const bytes = await announcedBytes(stream)
  noteAllocated(bytes)
  // Report an oversized request, but reserve no memory, because grpc-js refuses such a message without reading it.
  if (bytes > messageBytesMax) {
    const message = `the request has ${bytes} bytes; at most ${messageBytesMax} are allowed: split it, or raise limits.value`
    return refused({ code: 'VALUE_TOO_LARGE', message })
  }
  if (bytes <= UNBUDGETED_BYTES_MAX || stream.destroyed) return
  const closing = new AbortController()
  stream.once('close', () => closing.abort())
  budget.setCaller(closing.signal, transferCallerOf(stream))
  try {
    // A reservation may evict entries, so a stranger must not get one.
    await authenticate()
    await budget.take('request', closing.signal, bytes, Math.min(bytes, UNREAD_BYTES_MAX))
  } catch (error) {
    refused(toCacheError(error))
    throw error
  }
}

/** Reads the length of the first message, and leaves the stream paused and unread. */
function announcedBytes(stream: ServerHttp2Stream): Promise<number> {
  return new Promise((resolve, reject) => {
    let start: Buffer | undefined
    const onEnd = (): void => reject(new CacheError('UNSUPPORTED', 'the call ended without a request'))
    const onData = (chunk: Buffer): void => {
      start = start === undefined ? chunk : Buffer.concat([start, chunk])
      if (start.length < PREFIX_BYTES) return
      stream.pause().off('data', onData).off('end', onEnd).unshift(start)
      resolve(bigEndianAt(start, 1))
    }
    stream.on('data', onData).once('end', onEnd)
  })
}
