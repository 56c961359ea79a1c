/**
 * The built-in classes that a value graph stores as a name and a few parts (value-graph.ts): the types of Temporal, URL
 * and Float16Array. The name is the class's `Symbol.toStringTag`, so instances of another realm or of a polyfill are
 * recognised too. They are read back as the classes of this realm.
 */

import { types } from 'node:util'

export interface BuiltIn {
  readonly name: string
  /** Returns the prototype of the instances that `create` makes. */
  prototype(): object
  /** Returns the content of an instance as primitives and Buffers. */
  partsOf(value: object): unknown[]
  /** @throws if the parts are damaged */
  create(parts: readonly unknown[]): object
}

/** The types of Temporal whose text has their whole content. */
const TEMPORAL_TEXTS = [
  'Instant',
  'PlainDate',
  'PlainDateTime',
  'PlainMonthDay',
  'PlainTime',
  'PlainYearMonth',
] as const

/** The fields of a duration, in the order of its constructor. Its text would turn 1,500 ms into 1 s and 500 ms. */
const DURATION_FIELDS = [
  'years',
  'months',
  'weeks',
  'days',
  'hours',
  'minutes',
  'seconds',
  'milliseconds',
  'microseconds',
  'nanoseconds',
] as const

const BUILT_INS: readonly BuiltIn[] = [
  ...TEMPORAL_TEXTS.map(
    (type): BuiltIn => ({
      name: `Temporal.${type}`,
      prototype: () => Temporal[type].prototype,
      partsOf: (value) => [String(value)],
      create: ([text]) => Temporal[type].from(text as string),
    }),
  ),
  {
    name: 'Temporal.Duration',
    prototype: () => Temporal.Duration.prototype,
    partsOf: (value) => DURATION_FIELDS.map((field) => (value as Temporal.Duration)[field]),
    create: (fields) => new Temporal.Duration(...(fields as number[])),
  },
  {
    // The text of this type includes an offset, which a reader with other time zone rules would reject.
    name: 'Temporal.ZonedDateTime',
    prototype: () => Temporal.ZonedDateTime.prototype,
    partsOf: (value) => {
      const { epochNanoseconds, timeZoneId, calendarId } = value as Temporal.ZonedDateTime
      return [epochNanoseconds, timeZoneId, calendarId]
    },
    create: (parts) => new Temporal.ZonedDateTime(...(parts as [bigint, string, string])),
  },
  {
    name: 'URL',
    prototype: () => URL.prototype,
    partsOf: (value) => [new URL(value as URL).href],
    create: ([href]) => new URL(href as string),
  },
  {
    // msgpackr's extension for typed arrays has no kind for Float16Array.
    name: 'Float16Array',
    prototype: () => Float16Array.prototype,
    partsOf: (value) => {
      const { buffer, byteOffset, byteLength } = value as Float16Array
      return [Buffer.from(buffer, byteOffset, byteLength)]
    },
    create: ([bytes]) => {
      if (!types.isUint8Array(bytes)) throw new TypeError('the elements of a Float16Array are not bytes')
      return new Float16Array(new Uint8Array(bytes).buffer)
    },
  },
]

const BUILT_IN_BY_NAME: ReadonlyMap<unknown, BuiltIn> = new Map(BUILT_INS.map((one) => [one.name, one]))

export function builtInNamed(name: unknown): BuiltIn | undefined {
  return BUILT_IN_BY_NAME.get(name)
}

export function builtInOf(value: object): BuiltIn | undefined {
  return builtInNamed((value as { [Symbol.toStringTag]?: unknown })[Symbol.toStringTag])
}
