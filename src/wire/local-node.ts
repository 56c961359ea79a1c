/**
 * The interface through which a client reads synchronously from a node in the same process, bypassing the frame
 * streams.
 *
 * A result is encoded exactly as in a RESPONSE frame (results.ts). The client therefore uses the same decoder for both
 * paths, and never sees the node's own memory.
 */

import type { ByteWriter } from '../kernel/bytes.ts'
import type { Operation } from './operations.ts'

export interface LocalNode {
  /**
   * Executes a GET, GET_ENTRY, HAS or TTL that names no additional tags to check.
   * @param body the buffer that holds the key
   * @param nowMs the monotonic clock of this process
   * @returns one result, which is valid until the next call. If this node cannot answer at once, the result is
   * undefined, and the caller must route and send the operation as usual.
   */
  read(op: Operation, body: Uint8Array, nowMs: number): ByteWriter | undefined
}
