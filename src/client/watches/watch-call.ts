/** The operation WATCH, which asks a node for the changes after given positions in the logs of its partitions. */

import type { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import { NameKind, Opcode, writeOperationStart } from '../../wire/operations.ts'
import { Status } from '../../wire/results.ts'
import { ChangeKind, type LogPosition, writePosition } from '../../wire/watching.ts'
import { type Deadline, PrimaryCall } from '../calls/call.ts'
import type { Call, Link } from '../calls/pending.ts'
import { requireOpcodeSupport } from '../calls/protocol-version.ts'
import { expectStatus } from '../calls/read-call.ts'
import type { RegionHandle, Target } from '../calls/target.ts'
import { KeyFetchNeeded } from '../codecs/late-value.ts'
import { rawBytesOf, type ValueCodec } from '../codecs/value-codec.ts'

/** The key or key pattern that a watch follows. */
export interface WatchedName {
  readonly region: RegionHandle
  /** The watched key, or undefined if a pattern is watched. */
  readonly key: string | undefined
  /** The key or pattern as stored, prefix included. */
  readonly name: Uint8Array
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

export class WatchCall extends PrimaryCall<readonly Section[]> implements Call {
  readonly isWrite = false
  readonly operation = 'watch'
  readonly #keyOrPattern: WatchedName
  readonly #positions: readonly LogPosition[]
  readonly #waitMs: number
  readonly #values: ValueCodec
  /** One promise for each value that cannot be decoded until its encryption key has been fetched. */
  readonly #pendingDecodes: Promise<void>[] = []

  constructor(
    keyOrPattern: WatchedName,
    positions: readonly LogPosition[],
    waitMs: number,
    values: ValueCodec,
    deadline: Deadline,
  ) {
    super(deadline.deadlineMs, undefined)
    this.#keyOrPattern = keyOrPattern
    this.#positions = positions
    this.#waitMs = waitMs
    this.#values = values
  }

  locate(_slot: number, target: Target): void {
    target.setPartition(this.#keyOrPattern.region, this.#positions[0]?.partition ?? 0)
  }

  encode(_slot: number, w: ByteWriter, target: Target, link: Link): void {
    requireOpcodeSupport(Opcode.watch, link)
    writeOperationStart(w, Opcode.watch, 0, 0)
    w.varint(target.regionId)
    w.varint(target.partitionEpoch)
    w.varint(target.partition)
    w.varint(this.#waitMs)
    w.uint8(this.#keyOrPattern.key === undefined ? NameKind.pattern : NameKind.channel)
    w.blob(this.#keyOrPattern.name)
    w.varint(this.#positions.length)
    for (const position of this.#positions) writePosition(w, position)
  }

  result(_slot: number, status: number, r: ByteReader): void {
    expectStatus(status, Status.ok)
    this.#pendingDecodes.length = 0
    const sections = Array.from({ length: r.varint() }, () => this.#readSection(r))
    if (this.#pendingDecodes.length === 0) this.resolve(sections)
    else void Promise.all(this.#pendingDecodes).then(() => this.resolve(sections))
  }

  #readSection(r: ByteReader): Section {
    const partition = r.varint()
    const state = r.uint8()
    const changes: ReportedChange[] = []
    for (let kind = r.uint8(); kind !== ChangeKind.end; kind = r.uint8()) {
      const at = { partition, epoch: r.varint(), next: r.varint(), record: 0 }
      const key = r.text()
      const value =
        kind === ChangeKind.set
          ? this.#readValue(r, key)
          : { value: undefined, valueBytes: 0, isUnreadable: false }
      changes.push(Object.assign(value, { kind, key, at }))
    }
    return { state, changes, end: { partition, epoch: r.varint(), next: r.varint(), record: r.varint() } }
  }

  #readValue(r: ByteReader, key: string): DecodedValue {
    const codec = r.uint8()
    const bytes = r.varint()
    const start = r.skip(bytes)
    try {
      return this.#decode(codec, r.bytes, start, start + bytes, key)
    } catch (error) {
      const unreadable: DecodedValue = { value: undefined, valueBytes: 0, isUnreadable: true }
      if (error instanceof KeyFetchNeeded) {
        const bytesCopy = new Uint8Array(r.bytes.subarray(start, start + bytes))
        const decode = (): void =>
          void Object.assign(unreadable, this.#decode(codec, bytesCopy, 0, bytes, key))
        this.#pendingDecodes.push(
          error
            .fetchKey()
            .then(decode)
            .catch(() => {}),
        )
      }
      return unreadable
    }
  }

  #decode(codec: number, bytes: Uint8Array, start: number, end: number, key: string): DecodedValue {
    const value = this.#values.decode(
      codec,
      bytes,
      start,
      end,
      false,
      this.#keyOrPattern.region.unprefixed,
      key,
    )
    return {
      value,
      valueBytes: rawBytesOf(this.#values.plainOf(codec, bytes, start, end)),
      isUnreadable: false,
    }
  }
}
