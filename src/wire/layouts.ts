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

/** A layout for each property. The compiler refuses a missing one. */
export type Fields<T> = { readonly [Name in keyof T]: Layout<Required<T>[Name]> }

export const varint: Layout<number> = { write: (w, n) => w.varint(n), read: (r) => r.varint() }
export const uint8: Layout<number> = { write: (w, n) => w.uint8(n), read: (r) => r.uint8() }
export const uint16: Layout<number> = { write: (w, n) => w.uint16(n), read: (r) => r.uint16() }
export const uint32: Layout<number> = { write: (w, n) => w.uint32(n), read: (r) => r.uint32() }
export const uint48: Layout<number> = { write: (w, n) => w.uint48(n), read: (r) => r.uint48() }
export const float64: Layout<number> = { write: (w, n) => w.float64(n), read: (r) => r.float64() }
/** Reading returns a view of the frame. */
export const blob: Layout<Uint8Array> = { write: (w, bytes) => w.blob(bytes), read: (r) => r.blob() }
export const flag: Layout<boolean> = choice([false, true], 'flag')

/** UTF-8 of at most so many bytes. */
export function text<T extends string = string>(bytesMax: number): Layout<T> {
  return { write: (w, value) => w.text(value), read: (r) => r.text(bytesMax) as T }
}

/** A varint with a branded type. */
export function id<T extends number>(): Layout<T> {
  return { write: varint.write, read: (r) => r.varint() as T }
}

/** A varint for a number that may have a fraction. */
export function rounded(round: (value: number) => number): Layout<number> {
  return { write: (w, value) => w.varint(round(value)), read: varint.read }
}

/** So many bytes, as two hexadecimal digits each. */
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

/** One byte: the position of the value in the list, which must therefore never change. */
export function choice<const T>(values: readonly T[], what: string): Layout<T> {
  return {
    write: (w, value) => w.uint8(values.indexOf(value)),
    read(r) {
      const code = r.uint8()
      return values[code] ?? refuseUnknown(what, code)
    },
  }
}

/** Takes no bytes, and is always read as this value. */
export function constant<T>(value: T): Layout<T> {
  return { write() {}, read: () => value }
}

/** A flag, and the value if it is set. */
export function optional<T>(layout: Layout<T>): Layout<T | undefined> {
  return {
    write(w, value) {
      flag.write(w, value !== undefined)
      if (value !== undefined) layout.write(w, value)
    },
    read: (r) => (flag.read(r) ? layout.read(r) : undefined),
  }
}

/** A count, then the items. Without `max`, only the size of the frame limits it. */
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

/** Items up to the end of the frame, without a count. */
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

/** Refuses what it has read unless it is valid. */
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

/** For each value of the property `Tag`: its code, and the other fields. */
export type Variants<T, Tag extends keyof T> = {
  readonly [Name in T[Tag] & string]: readonly [code: number, fields: Fields<Variant<T, Tag, Name>>]
}

/** A byte with the code of a variant, then its fields. In a frame, the code is the type of the frame. */
export interface Union<T> extends Layout<T> {
  codeOf(value: T): number
  writeFields(w: ByteWriter, value: T): void
  /** @returns undefined if no variant has the code */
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

/** A whole frame with one value. */
export function encodeFrame<T>(type: FrameType, layout: Pick<Layout<T>, 'write'>, value: T): Uint8Array {
  const w = new ByteWriter(256)
  beginFrame(w, type)
  layout.write(w, value)
  return finishFrame(w)
}

/** Returns the value that was just read, unless bytes are left. */
export function atEnd<T>(r: ByteReader, value: T): T {
  return r.remaining === 0 ? value : refuse('a message has trailing bytes')
}

function refuseUnknown(what: string, code: number): never {
  return refuse(`unknown ${what} ${code}: if a newer release sent it, upgrade this node`)
}

function refuse(problem: string): never {
  throw new CacheError('PROTOCOL_ERROR', problem)
}
