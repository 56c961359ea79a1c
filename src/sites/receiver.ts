/** Turns the messages of a bus into imports: joins their parts, and passes over those that are not for this cluster. */

import { ByteReader } from '../kernel/bytes.ts'
import { abortedError, CacheError } from '../kernel/errors.ts'
import { SECTION, type Section, SITE_MESSAGE, type SiteMessage, tagsOf } from '../wire/site-changes.ts'
import { decode } from '../wire/site-requests.ts'
import { Importer } from './importer.ts'
import type { Services, SiteClient } from './site-client.ts'

/** More than the largest value that a cluster can be configured for. */
const MESSAGE_BYTES_MAX = 512 * 1024 * 1024

interface Source {
  readonly importer: Importer
  /** The parts of a message so far. */
  parts: SiteMessage[]
}

export class Receiver {
  readonly #client: SiteClient
  readonly #services: Services
  readonly #takes: (message: SiteMessage) => boolean
  /** By the id of the site. */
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

  /** Resolves once the message is imported. One that can't be read is reported, and leaves a gap. */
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

  /** @returns undefined if it is passed over, or more parts follow. @throws CacheError PROTOCOL_ERROR */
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
      // Malformed tags would stop the importer.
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
