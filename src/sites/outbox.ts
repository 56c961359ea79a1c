/**
 * Queues the sections (ranges of changes) that wait to be sent to one site or to the broker (X8).
 *
 * When the queue exceeds its size limit, its streams are *collapsed* one by one: all sections of a stream are replaced
 * by a single section that only removes the affected keys and tags. If even that section is too large, it is discarded,
 * and the receiver detects a gap at the stream's next section.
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
 * The maximum size of a collapsed stream, that is, a stream whose queued changes were replaced by deletes of their keys
 * to save memory. The receiver imports these deletes as one log record.
 */
const NAMES_BYTES_MAX = 128 * 1024
const NAMES_BYTES_MIN = 1024
/**
 * The equivalent of NAMES_BYTES_MAX for the stream of tag invalidations. The limit is higher, because the receiver must
 * clear the whole region if any queued invalidation is discarded.
 */
const TAGS_BYTES_MAX = 1024 * 1024
/** The memory overhead of a queued section, in addition to its encoded bytes. */
const OVERHEAD_BYTES = 256

/** An encoded section of changes that waits to be sent. */
export interface Queued {
  readonly stream: number
  readonly to: Position
  readonly bytes: Uint8Array
  /** The time at which the section was queued. */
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
  /** The size limit of a message. A section that would exceed the limit starts the next message. */
  readonly messageBytes: number
  /** Sends a list of encoded sections, and resolves once they have been delivered. */
  send(sections: Uint8Array): Promise<void>
}

export function queued(section: Section, sinceMs: number): Queued {
  return { stream: section.stream, to: section.to, bytes: encode(SECTION, section), sinceMs }
}

export class Outbox {
  readonly #services: Services
  readonly #options: OutboxOptions
  /** The queued sections by stream number. The stream that has waited longest comes first. */
  readonly #queues = new Map<number, Queued[]>()
  readonly #delivered: Position[] = []
  #bytes = 0
  readonly #inFlight = new Set<Message>()
  /** The stream that was last passed to `#collapse`. Streams are collapsed in round-robin order. */
  #collapsed = 0

  constructor(services: Services, options: OutboxOptions) {
    this.#services = services
    this.#options = options
  }

  get bytes(): number {
    return this.#bytes
  }

  /** The age of the oldest section that has not been delivered yet. */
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

  /** Sends queued sections until `inFlightMax` messages are in flight. */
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
    // The stream of tag invalidations, which has the last number, is sent first. The receiver holds values back until
    // it has the invalidations that preceded them.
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
    // Each partition's stream may keep only its share of half the queue's capacity, so that collapsing the streams
    // frees a substantial amount of memory.
    const share = Math.min(NAMES_BYTES_MAX, Math.max(NAMES_BYTES_MIN, bytesMax / 2 / streams))
    const ofTags = stream === streams - 1 ? Math.min(TAGS_BYTES_MAX, bytesMax / 8) : 0
    if (names.bytes.length <= Math.max(share, ofTags)) this.#push(names)
  }
}

/** Copies the sections into one message. The message keeps no reference to them, so their memory can be freed. */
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
 * Replaces the given sections by one smaller section that only deletes the keys and invalidates the tags that they
 * affect. Sections before a gap in the stream are omitted, because the receiver clears their data anyway when it
 * detects the gap.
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
