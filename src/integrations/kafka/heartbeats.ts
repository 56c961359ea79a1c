/**
 * Shortens heartbeats, so that an idle site does not fill the topic. A site's heartbeat lists the position of every
 * stream, about 15 kB each second, and differs from the previous heartbeat only in its timestamps. A short *repeat* is
 * therefore written instead. A repeat consists of a digest of the heartbeat without its timestamps, and the oldest of
 * these timestamps.
 *
 * Invariant: a reader imports only heartbeats that the site has sent, and never with a later time than the original. A
 * reader that lacks the full heartbeat for a repeat imports nothing, so its lag grows and no gap is hidden.
 */

import { createHash } from 'node:crypto'
import { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import { SECTION, type Section, SITE_MESSAGE, type SiteMessage } from '../../wire/site-changes.ts'
import { decode, encode } from '../../wire/site-requests.ts'

/** A message as it is written to the topic: either a full message, or a short repeat of the last heartbeat. */
export interface WrittenMessage {
  readonly isRepeat: boolean
  readonly bytes: Uint8Array
}

/**
 * While a site's heartbeats stay the same, most are shortened or dropped. One in `FULL_EVERY` is written in full. In
 * between, one in `REPEAT_EVERY` is written as a short reference to that full heartbeat, and the others are dropped.
 */
const REPEAT_EVERY = 2
const FULL_EVERY = 120
const DIGEST_BYTES = 8
const TIME_BYTES = 6

interface Heartbeat {
  readonly envelope: SiteMessage
  readonly sections: readonly Section[]
  readonly digest: Buffer
}

export class HeartbeatShortener {
  /** The digest of the last message, or undefined if that message was not a heartbeat. */
  #digest: Buffer | undefined
  #count = 0

  /** Whether the last message is a heartbeat. */
  get isIdle(): boolean {
    return this.#digest !== undefined
  }

  /**
   * Returns the form in which this message is written to the topic, or undefined if the message should be skipped. A
   * heartbeat that equals the previous heartbeat is usually either skipped or shortened to a reference to the last full
   * heartbeat.
   */
  shorten(message: Uint8Array): WrittenMessage | undefined {
    const heartbeat = heartbeatOf(message)
    const isSame = heartbeat !== undefined && this.#digest?.equals(heartbeat.digest) === true
    this.#digest = heartbeat?.digest
    this.#count = isSame ? (this.#count + 1) % FULL_EVERY : 0
    if (heartbeat === undefined || this.#count === 0) return { isRepeat: false, bytes: message }
    if (this.#count % REPEAT_EVERY !== 0) return undefined
    const bytes = Buffer.concat([heartbeat.digest], DIGEST_BYTES + TIME_BYTES)
    const oldestMs = heartbeat.sections.reduce((ms, { asOfMs }) => Math.min(ms, asOfMs), Infinity)
    bytes.writeUIntBE(oldestMs, DIGEST_BYTES, TIME_BYTES)
    return { isRepeat: true, bytes }
  }

  /** Forces the next heartbeat to be written in full, because readers may have missed the last full heartbeat. */
  forget(): void {
    this.#digest = undefined
  }
}

export class HeartbeatRestorer<W extends WrittenMessage> {
  /**
   * The last full message, if it was a heartbeat. Later shortened heartbeats refer to this message, so a reader that
   * takes over must start here.
   */
  repeated: W | undefined
  #heartbeat: Heartbeat | undefined

  /**
   * Expands shortened heartbeats to full heartbeats, and returns the messages to import. If a heartbeat is repeated
   * several times in a row, only the newest repetition is returned.
   */
  restore(all: readonly W[]): Uint8Array[] {
    const messages: (() => Uint8Array)[] = []
    for (const written of all) {
      const { isRepeat, bytes } = written
      if (!isRepeat) {
        this.#heartbeat = heartbeatOf(bytes)
        this.repeated = this.#heartbeat && written
        messages.push(() => bytes)
        continue
      }
      const heartbeat = this.#heartbeat
      if (bytes.length !== DIGEST_BYTES + TIME_BYTES) continue
      if (heartbeat === undefined || !heartbeat.digest.equals(bytes.subarray(0, DIGEST_BYTES))) continue
      messages.pop()
      messages.push(() => asOf(heartbeat, Buffer.from(bytes).readUIntBE(DIGEST_BYTES, TIME_BYTES)))
    }
    return messages.map((message) => message())
  }
}

/** Parses a message as a heartbeat. Returns undefined if the message is not a heartbeat. */
function heartbeatOf(message: Uint8Array): Heartbeat | undefined {
  try {
    const envelope = decode(SITE_MESSAGE, message)
    if (envelope.parts !== 1) return undefined
    const sections: Section[] = []
    const r = new ByteReader(envelope.bytes)
    do {
      const section = SECTION.read(r)
      if (section.changes.length > 0) return undefined
      sections.push(section)
    } while (r.remaining > 0)
    const digest = createHash('sha256').update(asOf({ envelope, sections }, 0)).digest()
    return { envelope, sections, digest: digest.subarray(0, DIGEST_BYTES) }
  } catch {
    // Treat a malformed message as an ordinary message. The receiver reports the error.
    return undefined
  }
}

function asOf({ envelope, sections }: Omit<Heartbeat, 'digest'>, asOfMs: number): Uint8Array {
  const w = new ByteWriter(envelope.bytes.length)
  for (const section of sections) SECTION.write(w, { ...section, asOfMs })
  return encode(SITE_MESSAGE, { ...envelope, bytes: w.toBytes() })
}
