/**
 * Encodes and decodes what nodes tell each other about a client session: its id, how long it has been idle, and its watermark.
 * Without the idle time, each reconnect and each copy of a partition would restart the session's lifetime.
 */

import type { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import type { SessionOutcomes } from '../state/clients/operation-table.ts'
import type { NodeState } from '../state/node-state.ts'

/** Precedes an idle time. This byte and a zero byte are a padded varint, which `ByteWriter` never writes. */
const IDLE_MARKER = 0x80
/** Shorter idle times are left out, as in almost all frames of the log. */
const IDLE_MS_MIN = 100
/** Longer than any session lives. It is sent for a session without writes. */
const IDLE_MS_MAX = 2 ** 32

export function writeWatermark({ clock }: NodeState, w: ByteWriter, session: SessionOutcomes): void {
  w.uint32(session.low)
  w.uint32(session.high)
  const idleMs = clock.monotonicMs() - session.lastWriteMs
  if (idleMs >= IDLE_MS_MIN) {
    w.uint8(IDLE_MARKER)
    w.uint8(0)
    w.varint(Math.min(Math.floor(idleMs), IDLE_MS_MAX))
  }
  w.varint(session.watermark)
}

/** Updates the session, which is created if necessary. @throws CacheError PROTOCOL_ERROR if the bytes are malformed */
export function mergeWatermark({ clock, operations }: NodeState, r: ByteReader): SessionOutcomes {
  const session = operations.session(r.uint32(), r.uint32())
  const hasIdleTime = r.bytes[r.at] === IDLE_MARKER && r.bytes[r.at + 1] === 0
  if (hasIdleTime) r.skip(2)
  session.lastWriteMs = Math.max(session.lastWriteMs, clock.monotonicMs() - (hasIdleTime ? r.varint() : 0))
  const watermark = r.varint()
  // After a reconnect, followers send idle sessions back to their primary, which must still drop them first.
  if (!hasIdleTime || watermark > session.watermark) session.hasGrace = true
  session.advance(watermark)
  return session
}
