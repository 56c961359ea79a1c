/**
 * Queues the changes that wait to be sent to one site or to the broker (X8). There is one *stream* of changes per
 * partition, plus one for tag invalidations. Changes are queued in batches called *sections*.
 *
 * When the queue exceeds its size limit, it *collapses* one stream after another. Collapsing replaces the stream's
 * sections by a single section that only deletes the affected keys and invalidates the affected tags. If even that
 * section is too large, it is discarded, and the receiver later detects the gap.
 */

import { ByteWriter } from '../kernel/bytes.ts'
import { isRuleEnabled } from '../kernel/rule-switch.ts'
import {
  type ChangeKind,
  hasValue,
  isAfter,
  isUnnamed,
  later,
  type Position,
  removal,
  SECTION,
  type Section,
  type SiteChange,
  START,
} from '../wire/site-changes.ts'
import { decode, encode } from '../wire/site-requests.ts'
import { persist, type Services } from './site-client.ts'

/**
 * A full queue saves memory by replacing a partition's queued changes with deletes of their keys. This constant limits
 * the total size of those deletes, because the receiver imports them as one log record.
 */
const NAMES_BYTES_MAX = 128 * 1024
const NAMES_BYTES_MIN = 1024
/**
 * The bytes of tag invalidations that a full queue may keep. This limit is higher than NAMES_BYTES_MAX, because
 * discarding an invalidation forces the receiver to clear the whole region.
 */
const TAGS_BYTES_MAX = 1024 * 1024
/** The memory overhead of each queued batch of changes, in addition to its encoded bytes. */
const OVERHEAD_BYTES = 256

/** An encoded section (a batch of changes from one stream) that waits to be sent. */
export interface Queued {
  readonly stream: number
  readonly to: Position
  readonly bytes: Uint8Array
  /** The time at which these changes were queued. */
  readonly sinceMs: number
}

interface Message {
  readonly bytes: Uint8Array
  readonly sinceMs: number
  readonly ends: readonly Pick<Queued, 'stream' | 'to'>[]
}

export interface OutboxOptions {
  readonly streams: number
  readonly bytesMax: number
  readonly inFlightMax: number
  /** The size limit of a message. A batch of changes that does not fit goes into the next message. */
  readonly messageBytes: number
  /** Sends the encoded batches of changes in `sections`, and resolves once they have been delivered. */
  send(sections: Uint8Array): Promise<void>
}

export function queued(section: Section, sinceMs: number): Queued {
  return { stream: section.stream, to: section.to, bytes: encode(SECTION, section), sinceMs }
}

export class Outbox {
  readonly #services: Services
  readonly #options: OutboxOptions
  /** The queued batches of changes, by stream number. The stream that has waited longest comes first. */
  readonly #queues = new Map<number, Queued[]>()
  readonly #delivered: Position[] = []
  #bytes = 0
  readonly #inFlight = new Set<Message>()
  /** The stream that `#collapse` last shrank to free memory. The streams take turns in round-robin order. */
  #collapsed = 0

  constructor(services: Services, options: OutboxOptions) {
    this.#services = services
    this.#options = options
  }

  get bytes(): number {
    return this.#bytes
  }

  /** The age of the oldest queued change that has not been delivered yet. */
  get waitedMs(): number {
    const nowMs = this.#services.core.clock.nowMs()
    let oldestMs = nowMs
    for (const { sinceMs } of this.#inFlight) oldestMs = Math.min(oldestMs, sinceMs)
    for (const [first] of this.#queues.values()) oldestMs = Math.min(oldestMs, first?.sinceMs ?? nowMs)
    return Math.round(nowMs - oldestMs)
  }

  delivered(stream: number): Position {
    return this.#delivered[stream] ?? START
  }

  has(stream: number): boolean {
    return this.#queues.has(stream)
  }

  add(section: Queued): void {
    const { streams, bytesMax } = this.#options
    this.#push(section)
    for (let left = streams; left > 0 && this.#bytes > bytesMax; left--) {
      this.#collapsed = (this.#collapsed + 1) % streams
      this.#collapse(this.#collapsed)
    }
  }

  /** Sends queued changes until `inFlightMax` messages are in flight. */
  flush(): void {
    while (
      this.#queues.size > 0 &&
      this.#inFlight.size < this.#options.inFlightMax &&
      !this.#services.signal.aborted
    )
      void this.#send(messageOf(this.#take()))
  }

  #push(section: Queued): void {
    if (this.#queues.get(section.stream)?.push(section) === undefined)
      this.#queues.set(section.stream, [section])
    this.#bytes += costOf(section)
  }

  #take(): Queued[] {
    const taken: Queued[] = []
    let bytes = 0
    // Send tag invalidations (the stream with the highest number) first. The receiver cannot import a value until it
    // has the invalidations that preceded the value.
    for (const stream of [this.#options.streams - 1, ...this.#queues.keys()]) {
      const queue = this.#queues.get(stream) ?? []
      let count = 0
      for (const section of queue) {
        if (bytes > 0 && bytes + section.bytes.length > this.#options.messageBytes) break
        bytes += section.bytes.length
        this.#bytes -= costOf(section)
        taken.push(section)
        count++
      }
      this.#queues.delete(stream)
      if (count === queue.length) continue
      this.#queues.set(stream, queue.slice(count))
      break
    }
    return taken
  }

  async #send(message: Message): Promise<void> {
    const { bytes, ends } = message
    this.#inFlight.add(message)
    await persist(this.#services, () => this.#options.send(bytes))
    if (this.#services.signal.aborted) return
    for (const { stream, to } of ends) this.#delivered[stream] = later(this.delivered(stream), to)
    this.#inFlight.delete(message)
    this.flush()
  }

  #collapse(stream: number): void {
    const { streams, bytesMax } = this.#options
    const queue = this.#queues.get(stream)
    if (queue === undefined) return
    this.#queues.delete(stream)
    for (const section of queue) this.#bytes -= costOf(section)
    const keepsNames = isRuleEnabled(this.#services.core.brokenRules, 'site-keeps-names')
    const names = queued(
      collapseToRemovals(
        queue.map(({ bytes }) => decode(SECTION, bytes)),
        keepsNames,
      ),
      queue[0]?.sinceMs ?? 0,
    )
    // Keep the resulting deletes only if they fit this stream's share of the queue. The shares add up to half of the
    // queue's capacity, so that a substantial amount of memory is freed.
    const share = Math.min(NAMES_BYTES_MAX, Math.max(NAMES_BYTES_MIN, bytesMax / 2 / streams))
    const ofTags = stream === streams - 1 ? Math.min(TAGS_BYTES_MAX, bytesMax / 8) : 0
    if (names.bytes.length <= Math.max(share, ofTags)) this.#push(names)
  }
}

/**
 * Copies the queued batches of changes into one message. The message keeps no reference to the batches, so their memory
 * can be freed.
 */
function messageOf(sections: readonly Queued[]): Message {
  const w = new ByteWriter(sections.reduce((bytes, section) => bytes + section.bytes.length, 0))
  for (const { bytes } of sections) w.raw(bytes)
  const sinceMs = sections.reduce(
    (oldestMs, one) => Math.min(oldestMs, one.sinceMs),
    Number.POSITIVE_INFINITY,
  )
  return {
    bytes: w.bytes.subarray(0, w.length),
    sinceMs,
    ends: sections.map(({ stream, to }) => ({ stream, to })),
  }
}

function costOf({ bytes }: Queued): number {
  return bytes.length + OVERHEAD_BYTES
}

/**
 * Shrinks queued sections (batches of changes) into one section without values. The result only deletes the affected
 * keys and invalidates the affected tags. If the sections have a gap, the changes before the gap are omitted, because
 * the receiver clears that data anyway when it detects the gap.
 */
function collapseToRemovals(all: readonly Section[], keepsNames: boolean): Section {
  const sections = all.slice(
    all.findLastIndex(({ from }, i) => i === 0 || isAfter(from, all[i - 1]?.to ?? START)),
  )
  // `sections` is never empty, because `findLastIndex` above matches at least index 0.
  const [first, last] = [sections[0] as Section, sections.at(-1) as Section]
  const removals = new Map<string, SiteChange>()
  for (const change of sections.flatMap(({ changes }) => changes)) {
    const { kind, name, graceMs } = change
    if (isUnnamed(change)) {
      removals.set(`unnamed ${change.expiresAtMs}`, { ...change, position: last.to })
      continue
    }
    if (kind === 'copy' || (hasValue(kind) && !keepsNames)) continue
    const instead = removalKind(kind)
    const id = `${instead === 'dropped' ? 'delete' : instead} ${Buffer.from(name).toString('latin1')}`
    const staleMs = hasValue(kind) ? 0 : Math.min(graceMs, removals.get(id)?.graceMs ?? graceMs)
    removals.set(id, removal(instead, name, last.to, staleMs))
  }
  return { ...last, from: first.from, changes: [...removals.values()] }
}

function removalKind(kind: ChangeKind): ChangeKind {
  if (hasValue(kind)) return 'dropped'
  return kind === 'stale' || kind === 'expiry' ? 'delete' : kind
}
