/**
 * Turns the messages of a bus into imports. It reassembles multi-part messages, and ignores messages that are not meant
 * for this cluster.
 */

import { ByteReader } from '../kernel/bytes.ts'
import { abortedError, CacheError } from '../kernel/errors.ts'
import { SECTION, type Section, SITE_MESSAGE, type SiteMessage, tagsOf } from '../wire/site-changes.ts'
import { decode } from '../wire/site-requests.ts'
import { Importer } from './importer.ts'
import type { Services, SiteClient } from './site-client.ts'

/**
 * The maximum size of a reassembled message. It exceeds the largest value size that a cluster can be configured for.
 */
const MESSAGE_BYTES_MAX = 512 * 1024 * 1024

interface Source {
  readonly importer: Importer
  /** The parts received so far of a multi-part message. */
  parts: SiteMessage[]
}

export class Receiver {
  readonly #client: SiteClient
  readonly #services: Services
  readonly #takes: (message: SiteMessage) => boolean
  /** The import state of each sending site, by site id. */
  readonly #sources = new Map<number, Source>()
  readonly #waiting = new Set<(error: unknown) => void>()

  constructor(client: SiteClient, services: Services, takes: (message: SiteMessage) => boolean) {
    this.#client = client
    this.#services = services
    this.#takes = takes
    const { signal } = services
    const stop = (): void => {
      for (const reject of this.#waiting) reject(abortedError(signal))
    }
    signal.addEventListener('abort', stop, { once: true })
  }

  /**
   * Imports a message, and resolves once that is done. A malformed message is reported to the application and skipped.
   * The receiving cluster later notices the resulting gap in the changes.
   */
  async receive(bytes: Uint8Array): Promise<void> {
    const { signal, report } = this.#services
    if (signal.aborted) throw abortedError(signal)
    let read: Read | undefined
    try {
      read = this.#read(bytes)
    } catch (error) {
      report(error)
    }
    if (read === undefined || read.sections.length === 0) return
    const { importer, sections } = read
    return new Promise((resolve, reject) => {
      let left = sections.length
      const done = (): void => {
        if (--left > 0) return
        this.#waiting.delete(reject)
        resolve()
      }
      this.#waiting.add(reject)
      for (const { section, bytes } of sections) importer.add(section, bytes, done)
      importer.flush()
    })
  }

  /**
   * Decodes a message into the sections (batches of changes) that it contains.
   * @returns undefined if the message is ignored, or if more of its parts are still to come
   * @throws CacheError PROTOCOL_ERROR
   */
  #read(bytes: Uint8Array): Read | undefined {
    const message = decode(SITE_MESSAGE, bytes)
    if (!this.#takes(message)) return undefined
    const { origin, id, part, parts } = message
    const source = this.#sources.get(origin.site) ?? {
      importer: new Importer(this.#client, this.#services, origin),
      parts: [],
    }
    this.#sources.set(origin.site, source)
    if (parts > 1) {
      if (part === 0) source.parts = []
      const isNext = part === source.parts.length && id === (source.parts[0]?.id ?? id)
      if (!isNext || parts * message.bytes.length > MESSAGE_BYTES_MAX) return undefined
      if (source.parts.push(message) < parts) return undefined
    }
    const r = new ByteReader(
      parts > 1 ? Buffer.concat(source.parts.splice(0).map((one) => one.bytes)) : message.bytes,
    )
    const sections = []
    while (r.remaining > 0) {
      const start = r.at
      const section = SECTION.read(r)
      if (section.stream > origin.partitionCount)
        throw new CacheError(
          'PROTOCOL_ERROR',
          `a message has the stream ${section.stream}, which does not exist`,
        )
      // The tags are parsed here only to validate them, because malformed tags would later stop the importer.
      for (const { value } of section.changes) if (value !== undefined) tagsOf(value)
      sections.push({ section, bytes: r.at - start })
    }
    return { importer: source.importer, sections }
  }
}

interface Read {
  readonly importer: Importer
  readonly sections: readonly { readonly section: Section; readonly bytes: number }[]
}
