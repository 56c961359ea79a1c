/**
 * Derives type, encoder and decoder of a message from one table of fields. For infrequent messages, a few per second.
 * Hot frames and older codecs are written by hand.
 *
 * ```ts
 * const HANDOVER = { partition: 'varint', to: { text: 256 }, isForced: 'flag' } as const
 * // { readonly partition: number; readonly to: string; readonly isForced: boolean }
 * type Handover = MessageOf<typeof HANDOVER>
 * writeMessage(w, HANDOVER, { partition: 7, to: 'node-2', isForced: false })
 * const handover = readMessage(r, HANDOVER)
 * ```
 * Fields are written in the order of the table, without names or numbers, so a table that a release has sent must never
 * change. A table is a literal `as const`, so that its type can be declared without inference.
 *
 * To add a message to the lane `control`, give it a number in `FrameType` and a table in `DESCRIBED`
 * (control-frames.ts), handle its kind in `ControlDispatcher`, name its feature level in
 * control/links/message-level.ts, and add it to docs/internals/replication.md and to the golden files. Their tests name what is
 * missing.
 */

import type { ByteReader, ByteWriter } from '../kernel/bytes.ts'
import { CacheError } from '../kernel/errors.ts'

/** Encoding of a field, which also determines its type. */
export type Field =
  /** An integer 0..2^53 − 1, in 1 to 8 bytes. */
  | 'varint'
  /** An integer 0..2^48 − 1, in 6 bytes. */
  | 'uint48'
  | 'flag'
  /** Bytes, limited by the frame size. The decoder returns a view of the frame. */
  | 'blob'
  /** UTF-8, with this maximum length in bytes. */
  | { readonly text: number }
  /** Records with these fields, `max` at most. */
  | { readonly list: Fields; readonly max: number }

export interface Fields {
  readonly [name: string]: Field
}

type ValueOf<F> = F extends 'varint' | 'uint48'
  ? number
  : F extends 'flag'
    ? boolean
    : F extends 'blob'
      ? Uint8Array
      : F extends { readonly text: number }
        ? string
        : F extends { readonly list: infer Item }
          ? readonly MessageOf<Item>[]
          : never

/** The type of the message that a table of fields describes. */
export type MessageOf<F> = { readonly [Name in keyof F]: ValueOf<F[Name]> }

export function writeMessage<F extends Fields>(w: ByteWriter, fields: F, message: MessageOf<F>): void {
  for (const name of Object.keys(fields)) writeField(w, fields[name] as Field, message[name])
}

/**
 * Reads one message, which must end where `r` does.
 * @throws CacheError PROTOCOL_ERROR when a field is malformed or exceeds its limit, or bytes are left over
 */
export function readMessage<F extends Fields>(r: ByteReader, fields: F): MessageOf<F> {
  const message = readFields(r, fields)
  if (r.remaining !== 0) throw new CacheError('PROTOCOL_ERROR', 'bytes behind the end of a message')
  return message
}

function readFields<F extends Fields>(r: ByteReader, fields: F): MessageOf<F> {
  const entries = Object.entries(fields).map(([name, field]) => [name, readField(r, field)])
  return Object.fromEntries(entries) as MessageOf<F>
}

/** `value` has the field's type: `MessageOf` ensures that. */
function writeField(w: ByteWriter, field: Field, value: unknown): void {
  if (field === 'varint') w.varint(value as number)
  else if (field === 'uint48') w.uint48(value as number)
  else if (field === 'flag') w.uint8(value === true ? 1 : 0)
  else if (field === 'blob') w.blob(value as Uint8Array)
  else if ('text' in field) w.text(value as string)
  else {
    const items = value as readonly MessageOf<Fields>[]
    w.varint(items.length)
    for (const item of items) writeMessage(w, field.list, item)
  }
}

function readField(r: ByteReader, field: Field): unknown {
  if (field === 'varint') return r.varint()
  if (field === 'uint48') return r.uint48()
  if (field === 'flag') return readFlag(r)
  if (field === 'blob') return r.blob()
  if ('text' in field) return r.text(field.text)
  const count = r.varint()
  // A record takes at least one byte, so a count cannot allocate more than the frame can hold.
  if (count > field.max || count > r.remaining)
    throw new CacheError(
      'PROTOCOL_ERROR',
      `a list of ${count} exceeds the ${field.max} allowed here, or its frame`,
    )
  return Array.from({ length: count }, () => readFields(r, field.list))
}

/** @throws CacheError PROTOCOL_ERROR when the byte is neither 0 nor 1 */
export function readFlag(r: ByteReader): boolean {
  const flag = r.uint8()
  if (flag > 1) throw new CacheError('PROTOCOL_ERROR', 'a flag is neither 0 nor 1')
  return flag === 1
}
