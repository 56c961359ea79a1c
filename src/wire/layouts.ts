/**
 * A layout describes the bytes of a value once, for both writing and reading. Layouts serve the topology and the
 * messages that are sent a few times per second. Frames on the path of every operation are written by hand.
 *
 * ```ts
 * const HANDOVER: Layout<Handover> = struct({ partition: varint, to: text(256), isForced: flag })
 * HANDOVER.write(w, { partition: 7, to: 'node-2', isForced: false })
 * const handover = HANDOVER.read(r)
 * ```
 * Fields are written in the order in which they are listed, without names, so a released layout must never change.
 * Reading does not trust its input: it throws CacheError PROTOCOL_ERROR for anything malformed or beyond a limit.
 */

import { type ByteReader, ByteWriter } from '../kernel/bytes.ts'
import { CacheError } from '../kernel/errors.ts'
import { beginFrame, type FrameType, finishFrame } from './frames.ts'

export interface Layout<T> {
  readonly write: (w: ByteWriter, value: T) => void
  readonly read: (r: ByteReader) => T
}

/** Maps each property of `T` to its layout. A missing property is a compile error. */
export type Fields<T> = { readonly [Name in keyof T]: Layout<Required<T>[Name]> }

export const varint: Layout<number> = { write: (w, n) => w.varint(n), read: (r) => r.varint() }
export const uint8: Layout<number> = { write: (w, n) => w.uint8(n), read: (r) => r.uint8() }
export const uint16: Layout<number> = { write: (w, n) => w.uint16(n), read: (r) => r.uint16() }
export const uint32: Layout<number> = { write: (w, n) => w.uint32(n), read: (r) => r.uint32() }
export const uint48: Layout<number> = { write: (w, n) => w.uint48(n), read: (r) => r.uint48() }
export const float64: Layout<number> = { write: (w, n) => w.float64(n), read: (r) => r.float64() }
/** The layout of length-prefixed bytes. Reading returns a view of the frame, not a copy. */
export const blob: Layout<Uint8Array> = { write: (w, bytes) => w.blob(bytes), read: (r) => r.blob() }
export const flag: Layout<boolean> = choice([false, true], 'flag')

/** Returns the layout of a UTF-8 string with at most `bytesMax` bytes. */
export function text<T extends string = string>(bytesMax: number): Layout<T> {
  return { write: (w, value) => w.text(value), read: (r) => r.text(bytesMax) as T }
}

/** Returns a varint layout for a branded number type, such as `Epoch`. */
export function id<T extends number>(): Layout<T> {
  return { write: varint.write, read: (r) => r.varint() as T }
}

/** Returns a varint layout for a fractional number, which is passed through `round` before it is written. */
export function rounded(round: (value: number) => number): Layout<number> {
  return { write: (w, value) => w.varint(round(value)), read: varint.read }
}

/**
 * Returns the layout of a fixed number of bytes, which are represented as a string with two hexadecimal digits per
 * byte.
 */
export function hex(bytes: number): Layout<string> {
  return {
    write(w, digits) {
      for (let i = 0; i < bytes; i++) w.uint8(Number.parseInt(digits.slice(2 * i, 2 * i + 2), 16) || 0)
    },
    read(r) {
      let digits = ''
      for (let i = 0; i < bytes; i++) digits += r.uint8().toString(16).padStart(2, '0')
      return digits
    },
  }
}

/**
 * Returns a layout that encodes a value as its one-byte index in `values`. The order of that list must therefore never
 * change.
 */
export function choice<const T>(values: readonly T[], what: string): Layout<T> {
  return {
    write: (w, value) => w.uint8(values.indexOf(value)),
    read(r) {
      const code = r.uint8()
      return values[code] ?? refuseUnknown(what, code)
    },
  }
}

/** Returns a layout that writes no bytes and always reads `value`. */
export function constant<T>(value: T): Layout<T> {
  return { write() {}, read: () => value }
}

/** Returns the layout of an optional value: a presence flag, followed by the value if it is defined. */
export function optional<T>(layout: Layout<T>): Layout<T | undefined> {
  return {
    write(w, value) {
      flag.write(w, value !== undefined)
      if (value !== undefined) layout.write(w, value)
    },
    read: (r) => (flag.read(r) ? layout.read(r) : undefined),
  }
}

/**
 * Returns the layout of a list: a count, followed by the items. Without `max`, only the size of the frame limits the
 * count.
 */
export function list<T>(
  item: Layout<T>,
  what: string,
  max: number = Number.POSITIVE_INFINITY,
): Layout<readonly T[]> {
  return {
    write(w, items) {
      w.varint(items.length)
      for (const one of items) item.write(w, one)
    },
    read: (r) => readList(r, max, what, item.read),
  }
}

export function readList<T>(r: ByteReader, max: number, what: string, read: (r: ByteReader) => T): T[] {
  const count = r.varint()
  if (count > max) refuse(`${count} ${what}; at most ${max} are allowed`)
  const items: T[] = []
  for (let i = 0; i < count; i++) items.push(read(r))
  return items
}

/** Returns the layout of a list without a count, whose items extend to the end of the frame. */
export function rest<T>(item: Layout<T>): Layout<readonly T[]> {
  return {
    write(w, items) {
      for (const one of items) item.write(w, one)
    },
    read(r) {
      const items: T[] = []
      while (r.remaining > 0) items.push(item.read(r))
      return items
    },
  }
}

export function struct<T>(fields: Fields<NoInfer<T>>): Layout<T> {
  const all = Object.entries(fields) as [keyof T, Layout<T[keyof T]>][]
  return {
    write(w, value) {
      for (const [name, field] of all) field.write(w, value[name])
    },
    read(r) {
      const value = {} as T
      for (const [name, field] of all) value[name] = field.read(r)
      return value
    },
  }
}

/** Wraps a layout so that reading throws PROTOCOL_ERROR for a value that fails `isValid`. */
export function checked<T>(
  layout: Layout<T>,
  isValid: (value: T) => boolean,
  problem: (value: T) => string,
): Layout<T> {
  return {
    write: layout.write,
    read(r) {
      const value = layout.read(r)
      return isValid(value) ? value : refuse(problem(value))
    },
  }
}

type Variant<T, Tag extends keyof T, Name> = T extends unknown
  ? Name extends T[Tag]
    ? Omit<T, Tag>
    : never
  : never

/** Maps each value of a union's discriminant `Tag` to the variant's wire code and the layouts of its other fields. */
export type Variants<T, Tag extends keyof T> = {
  readonly [Name in T[Tag] & string]: readonly [code: number, fields: Fields<Variant<T, Tag, Name>>]
}

/**
 * The layout of a discriminated union: a byte with the variant's code, followed by the variant's fields. If the union
 * is a whole frame, the code is the frame type.
 */
export interface Union<T> extends Layout<T> {
  codeOf(value: T): number
  writeFields(w: ByteWriter, value: T): void
  /** Reads the fields of the variant with this code. @returns undefined if no variant has the code */
  readFields(r: ByteReader, code: number): T | undefined
}

export function union<T, Tag extends keyof T & string>(
  tag: Tag,
  what: string,
  variants: Variants<T, Tag>,
): Union<T> {
  const codes = new Map<unknown, number>()
  const layouts = new Map<number, Layout<T>>()
  for (const [name, [code, fields]] of Object.entries<readonly [number, object]>(variants)) {
    codes.set(name, code)
    const tagged: object = { [tag]: constant(name), ...fields }
    layouts.set(code, struct(tagged as Fields<T>))
  }
  const codeOf = (value: T): number => codes.get(value[tag]) as number
  const writeFields = (w: ByteWriter, value: T): void => layouts.get(codeOf(value))?.write(w, value)
  const readFields = (r: ByteReader, code: number): T | undefined => layouts.get(code)?.read(r)
  return {
    codeOf,
    writeFields,
    readFields,
    write(w, value) {
      w.uint8(codeOf(value))
      writeFields(w, value)
    },
    read(r) {
      const code = r.uint8()
      return readFields(r, code) ?? refuseUnknown(what, code)
    },
  }
}

/** Encodes a complete frame whose content is a single value. */
export function encodeFrame<T>(type: FrameType, layout: Pick<Layout<T>, 'write'>, value: T): Uint8Array {
  const w = new ByteWriter(256)
  beginFrame(w, type)
  layout.write(w, value)
  return finishFrame(w)
}

/** Checks that the reader has no bytes left, and returns `value`. */
export function requireEnd<T>(r: ByteReader, value: T): T {
  return r.remaining === 0 ? value : refuse('a message has trailing bytes')
}

function refuseUnknown(what: string, code: number): never {
  return refuse(`unknown ${what} ${code}: if a newer release sent it, upgrade this node`)
}

function refuse(problem: string): never {
  throw new CacheError('PROTOCOL_ERROR', problem)
}
