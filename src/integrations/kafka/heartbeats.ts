/**
 * Keeps an idle site from filling the topic. Its heartbeat names the position of every stream, some 15 kB each second, and
 * differs from the one before only in its times. So a *repeat* is written in its place: a digest of the heartbeat without
 * its times, and the oldest of them.
 *
 * Invariant: a reader imports only heartbeats that the site has sent, with no later time than they had. One that lacks
 * the heartbeat of a repeat imports nothing, so its lag grows, and no gap is hidden.
 */

import { createHash } from 'node:crypto'
import { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import { SECTION, type Section, SITE_MESSAGE, type SiteMessage } from '../../wire/site-changes.ts'
import { decode, encode } from '../../wire/site-requests.ts'

/** What is written to the topic. */
export interface WrittenMessage {
  readonly isRepeat: boolean
  readonly bytes: Uint8Array
}

/** Of equal heartbeats in a row, one in so many is written as a repeat, and one in so many in full. */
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
  /** Of the last message, if that is a heartbeat. */
  #digest: Buffer | undefined
  #count = 0

  /** Whether the last message is a heartbeat. */
  get isIdle(): boolean {
    return this.#digest !== undefined
  }

  /** @returns undefined if nothing has to be written for this message */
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

  /** Has the next heartbeat written in full, since readers may lack the last one. */
  forget(): void {
    this.#digest = undefined
  }
}

export class HeartbeatRestorer<W extends WrittenMessage> {
  /** The last message in full, if that is a heartbeat. A successor has to begin there. */
  repeated: W | undefined
  #heartbeat: Heartbeat | undefined

  /** The messages to import. A repeat takes the place of its heartbeat, or of the repeat, directly before it. */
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

/** @returns undefined for any other message */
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
    // The receiver reports what is wrong with it.
    return undefined
  }
}

function asOf({ envelope, sections }: Omit<Heartbeat, 'digest'>, asOfMs: number): Uint8Array {
  const w = new ByteWriter(envelope.bytes.length)
  for (const section of sections) SECTION.write(w, { ...section, asOfMs })
  return encode(SITE_MESSAGE, { ...envelope, bytes: w.toBytes() })
}
