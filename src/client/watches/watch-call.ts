/** The operation WATCH, which asks a node for the changes after given positions in the logs of its partitions. */

import type { ByteReader } from '../../kernel/bytes.ts'
import { Flag, NameKind, Opcode } from '../../wire/operations.ts'
import { ChangeKind, type LogPosition, writePosition } from '../../wire/watching.ts'
import type { CallDescription } from '../calls/described-call.ts'
import type { RegionHandle } from '../calls/target.ts'
import { KeyFetchNeeded } from '../codecs/late-value.ts'
import { rawBytesOf, type ValueCodec } from '../codecs/value-codec.ts'
import type { PositionHistory } from './position-history.ts'

/** The key or key pattern that a watch follows. */
export interface WatchedName {
  readonly region: RegionHandle
  /** The watched key, or undefined if a pattern is watched. */
  readonly key: string | undefined
  /** The key or pattern as stored, prefix included. */
  readonly name: Uint8Array
  /** Returns how much memory the next answer of a node may take. Only a node that watches for others needs a limit. */
  readonly answerBytesMax?: (() => number) | undefined
}

/** A change as a node reports it. */
export interface ReportedChange {
  readonly kind: number
  /** The key as stored, including the client's prefix. */
  readonly key: string
  readonly value: unknown
  /** The size of the value before compression. */
  readonly valueBytes: number
  /** Whether the value could not be decoded. */
  readonly isUnreadable: boolean
  /** The log position from which a watch resumes after this change. */
  readonly at: LogPosition
}

/** The part of a WATCH answer that concerns one partition. */
export interface Section {
  /** A `SectionState`, which tells whether changes are missing or another node serves the partition. */
  readonly state: number
  readonly changes: readonly ReportedChange[]
  /** The log position from which the next request continues. */
  readonly end: LogPosition
}

interface DecodedValue {
  value: unknown
  valueBytes: number
  isUnreadable: boolean
}

/** What the values of one answer are decoded with. */
interface Decoding {
  readonly values: ValueCodec
  readonly region: RegionHandle
  /** One promise for each value that cannot be decoded until its encryption key has been fetched. */
  readonly pendingDecodes: Promise<unknown>[]
}

export function describeWatch(
  { region, key, name, answerBytesMax }: WatchedName,
  partitions: readonly number[],
  history: Pick<PositionHistory, 'positionOf'>,
  waitMs: number,
  values: ValueCodec,
): CallDescription<readonly Section[]> {
  return {
    operation: 'watch',
    opcode: Opcode.watch,
    region,
    at: partitions[0] ?? 0,
    flags: answerBytesMax === undefined ? 0 : Flag.answerLimit,
    write(w) {
      w.varint(waitMs)
      w.uint8(key === undefined ? NameKind.pattern : NameKind.channel)
      w.blob(name)
      w.varint(partitions.length)
      for (const partition of partitions) writePosition(w, history.positionOf(partition))
      if (answerBytesMax !== undefined) w.varint(answerBytesMax())
    },
    read(r) {
      const decoding: Decoding = { values, region: region.unprefixed, pendingDecodes: [] }
      const sections = Array.from({ length: r.varint() }, () => readSection(r, decoding))
      const { pendingDecodes } = decoding
      return pendingDecodes.length === 0 ? sections : Promise.all(pendingDecodes).then(() => sections)
    },
  }
}

function readSection(r: ByteReader, decoding: Decoding): Section {
  const partition = r.varint()
  const state = r.uint8()
  const changes: ReportedChange[] = []
  for (let kind = r.uint8(); kind !== ChangeKind.end; kind = r.uint8()) {
    const at = { partition, epoch: r.varint(), next: r.varint(), record: 0 }
    const key = r.text()
    const value =
      kind === ChangeKind.set
        ? readValue(r, key, decoding)
        : { value: undefined, valueBytes: 0, isUnreadable: false }
    changes.push(Object.assign(value, { kind, key, at }))
  }
  return { state, changes, end: { partition, epoch: r.varint(), next: r.varint(), record: r.varint() } }
}

function readValue(r: ByteReader, key: string, { values, region, pendingDecodes }: Decoding): DecodedValue {
  const codec = r.uint8()
  const length = r.varint()
  const start = r.skip(length)
  const decode = (bytes: Uint8Array, from: number): DecodedValue => ({
    value: values.decode(codec, bytes, from, from + length, false, region, key),
    valueBytes: rawBytesOf(values.plainOf(codec, bytes, from, from + length)),
    isUnreadable: false,
  })
  try {
    return decode(r.bytes, start)
  } catch (error) {
    const unreadable: DecodedValue = { value: undefined, valueBytes: 0, isUnreadable: true }
    if (error instanceof KeyFetchNeeded) {
      const bytesCopy = new Uint8Array(r.bytes.subarray(start, start + length))
      const decoded = error.fetchKey().then(() => Object.assign(unreadable, decode(bytesCopy, 0)))
      pendingDecodes.push(decoded.catch(() => {}))
    }
    return unreadable
  }
}
