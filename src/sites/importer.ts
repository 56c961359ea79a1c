/**
 * Imports the changes of one site into another cluster, with pipelined calls (X4). Each partition of the sending site
 * has its own *stream* of changes, which arrives in batches called *sections*.
 *
 * Invariant: the importer sets `isFirst` on a section only if all earlier sections of the stream have been imported.
 * The cluster concludes that changes were lost only if it finds a gap before such a section. Any other section that
 * arrives too early, for example because of a retry, is refused and later sent again.
 *
 * The bytes in flight are limited by a window that adapts to the speed of the link. Without the window, queued calls
 * would time out, and their retries would take bandwidth from the other calls.
 */

import { Mutation } from '../client/calls/mutation.ts'
import { WriteCall } from '../client/calls/write-call.ts'
import type { ByteReader, ByteWriter } from '../kernel/bytes.ts'
import type { Topology } from '../topology/topology.ts'
import { INLINE_VALUE_BYTES_MAX } from '../wire/frames.ts'
import { DurabilityCode, Opcode } from '../wire/operations.ts'
import { readCovered } from '../wire/searches.ts'
import { isAfter, type Origin, type Section } from '../wire/site-changes.ts'
import { encode, IMPORT_REQUEST, type ImportedSection, NO_STAMPS } from '../wire/site-requests.ts'
import { REMOTE_CALL_OPTIONS, reportAndBackOff, rest, type Services, type SiteClient } from './site-client.ts'
import { TagImporter } from './tag-importer.ts'

/**
 * The size limit of one import call. A section (batch of changes) that would exceed the limit goes into the next call.
 */
const CALL_BYTES = 128 * 1024
const WINDOW_BYTES_MIN = 2 * CALL_BYTES
const WINDOW_BYTES_MAX = 8 * 1024 * 1024
/** An import call that fails, or takes longer than this, halves the window of bytes in flight. */
const SLOW_CALL_MS = 2000
const RETRY_MS = 10
const UPLOAD_OPTIONS = { timeout: 30_000 }

interface Item {
  readonly section: Section
  readonly bytes: number
  readonly stream: Stream
  isSent: boolean
  done(): void
}

interface Stream {
  readonly items: Item[]
  /**
   * Set after an import call has failed. The importer then sends no more changes of this stream until all of the
   * stream's outstanding calls have returned.
   */
  isBlocked: boolean
}

type Ready = ImportedSection & { readonly item: Item }

export class Importer {
  readonly #client: SiteClient
  readonly #services: Services
  readonly #origin: Origin
  readonly #tags: TagImporter
  readonly #streams = new Map<number, Stream>()
  /** The streams that may have changes ready to send. */
  readonly #due = new Set<Stream>()
  #failures = 0
  #windowBytes = 4 * WINDOW_BYTES_MIN
  #sentBytes = 0

  constructor(client: SiteClient, services: Services, origin: Origin) {
    this.#client = client
    this.#services = services
    this.#origin = origin
    this.#tags = new TagImporter(client, services, origin, () => this.flush())
  }

  /**
   * Queues a section (a batch of changes from one stream) for import.
   * @param done called once the section has been imported
   */
  add(section: Section, bytes: number, done: () => void): void {
    if (section.stream === this.#origin.partitionCount) {
      this.#tags.add(section, done)
      return
    }
    const stream = this.#streams.get(section.stream) ?? { items: [], isBlocked: false }
    this.#streams.set(section.stream, stream)
    stream.items.push({ section, bytes, stream, isSent: false, done })
    this.#due.add(stream)
  }

  flush(): void {
    if (this.#services.signal.aborted) return
    const ready = [...this.#due].flatMap((stream) => (this.#isFull() ? [] : this.#ready(stream)))
    for (const one of ready) if (isLarge(one.section)) void this.#carryOut([one], () => this.#upload(one))
    const small = ready.filter(({ section }) => !isLarge(section))
    if (small.length === 0) return
    for (const group of this.#byPrimary(small)) {
      for (let from = 0, to = 0; from < group.length; from = to) {
        for (let bytes = 0; to < group.length; to++) {
          bytes += group[to]?.item.bytes ?? 0
          if (to > from && bytes > CALL_BYTES) break
        }
        const portion = group.slice(from, to)
        void this.#carryOut(portion, () => this.#import(portion))
      }
    }
  }

  #isFull(): boolean {
    return this.#sentBytes >= this.#windowBytes
  }

  #adaptWindow(answeredBytes: number, isCongested: boolean): void {
    if (isCongested) this.#windowBytes = Math.max(WINDOW_BYTES_MIN, this.#windowBytes / 2)
    else if (this.#isFull()) this.#windowBytes = Math.min(WINDOW_BYTES_MAX, this.#windowBytes + answeredBytes)
    this.#sentBytes -= answeredBytes
  }

  #byPrimary(ready: readonly Ready[]): (readonly Ready[])[] {
    try {
      return this.#client.byPrimary(ready, ({ section }) => section.stream)
    } catch {
      // Grouping by primary fails if the cluster lacks the region. Send everything as one group in that case, so that
      // the import call reports the error.
      return [ready]
    }
  }

  /** Returns the stream's sections (batches of changes) that can be sent now, and marks them as sent. */
  #ready(stream: Stream): Ready[] {
    const ready: Ready[] = []
    this.#due.delete(stream)
    if (stream.isBlocked && stream.items.some(({ isSent }) => isSent)) return ready
    stream.isBlocked = false
    for (const [i, item] of stream.items.entries()) {
      if (item.isSent) continue
      const stamps = item.section.changes.map(({ value }) =>
        value === undefined ? NO_STAMPS : this.#tags.stampsOf(value),
      )
      if (this.#isFull() || !stamps.every((stamp) => stamp !== undefined)) {
        this.#due.add(stream)
        break
      }
      // Send a section (batch of changes) with a large value only on its own, with nothing else from its stream in
      // flight. The large value is uploaded separately, so the sections could arrive out of order.
      const before = stream.items[i - 1]
      if (before !== undefined && (isLarge(item.section) || isLarge(before.section))) break
      // If changes are missing before this section (batch of changes), hold the section back until all earlier sections
      // are imported. Only then can it be marked `isFirst`, which the cluster requires after a gap. If the sections
      // were sent together, the cluster would refuse all of them on every retry.
      if (before !== undefined && isAfter(item.section.from, before.section.to)) break
      item.isSent = true
      this.#sentBytes += item.bytes
      ready.push({ item, section: item.section, isFirst: i === 0, stamps })
      if (isLarge(item.section)) break
    }
    return ready
  }

  /**
   * Runs one import call. Any sections (batches of changes) that the call did not import are queued for a retry.
   * @param call resolves to the streams whose sections were imported
   */
  async #carryOut(sections: readonly Ready[], call: () => Promise<ReadonlySet<number>>): Promise<void> {
    let imported: ReadonlySet<number> = new Set()
    let failure: { readonly error: unknown } | undefined
    const { clock } = this.#services.core
    const startMs = clock.nowMs()
    try {
      imported = await call()
      this.#failures = 0
    } catch (error) {
      failure = { error }
    }
    const bytes = sections.reduce((sum, { item }) => sum + item.bytes, 0)
    this.#adaptWindow(bytes, failure !== undefined || clock.nowMs() - startMs > SLOW_CALL_MS)
    const left: Item[] = []
    for (const { item } of sections) {
      if (imported.has(item.section.stream)) this.#finish(item)
      else left.push(item)
    }
    if (left.length > 0) {
      for (const { stream } of left) stream.isBlocked = true
      if (left.length < sections.length) this.flush()
      if (failure === undefined) await rest(this.#services, RETRY_MS)
      else await reportAndBackOff(this.#services, failure.error, this.#failures++)
    }
    for (const item of left) {
      item.isSent = false
      item.stream.isBlocked = true
      this.#due.add(item.stream)
    }
    this.flush()
  }

  #finish(item: Item): void {
    const { items } = item.stream
    items.splice(items.indexOf(item), 1)
    if (items.length > 0) this.#due.add(item.stream)
    item.done()
  }

  async #import(sections: readonly Ready[]): Promise<ReadonlySet<number>> {
    const { calls } = this.#client
    const streams = [...new Set(sections.map(({ section }) => section.stream))].sort((a, b) => a - b)
    let firstPartition = 0
    const request = (topology: Topology): Uint8Array => {
      firstPartition = calls.region.group(topology).firstPartition
      const partitions = streams.map((stream) => {
        const partition = firstPartition + stream
        return { partition, partitionEpoch: topology.partitions[partition]?.partitionEpoch ?? 0 }
      })
      return encode(IMPORT_REQUEST, { origin: this.#origin, partitions, sections: joined(sections) })
    }
    const answer = (r: ByteReader): readonly number[] => readCovered(r, []).found
    const what = { opcode: Opcode.import, at: streams[0] ?? 0, request, answer }
    const found = await this.#client.ask(what, REMOTE_CALL_OPTIONS)
    return new Set(found.map((partition) => partition - firstPartition))
  }

  async #upload(ready: Ready): Promise<ReadonlySet<number>> {
    const { core, calls } = this.#client
    const { section } = ready
    const [change] = section.changes
    if (change?.value === undefined || change.value.bytes.length > core.valueBytesMax)
      return this.#import([{ ...ready, section: { ...section, changes: [] } }])
    const bare = { ...change, value: { ...change.value, bytes: new Uint8Array(0) } }
    const sections = [{ ...ready, section: { ...section, changes: [bare] } }]
    const upload = new UploadedImport(
      encode(IMPORT_REQUEST, { origin: this.#origin, partitions: [], sections }),
    )
    upload.copy = core.copies.copy(change.value.bytes)
    const key = Buffer.from(change.name).toString()
    const call = new WriteCall(core, calls.region, key, upload, core.deadline(UPLOAD_OPTIONS), 'synchronize')
    return new Set((await calls.send(call, undefined)) === true ? [section.stream] : [])
  }
}

/** The operation IMPORT_UPLOADED, which imports a change whose large value is uploaded separately. */
class UploadedImport extends Mutation {
  readonly #request: Uint8Array

  constructor(request: Uint8Array) {
    super(Opcode.importUploaded, undefined, { ttlMs: -1, durability: DurabilityCode.quorum })
    this.#request = request
  }

  protected override writeFields(w: ByteWriter, uploadId: number): void {
    w.blob(this.#request)
    w.uint32(uploadId)
  }
}

/**
 * Merges consecutive sections (batches of changes) of the same stream. This saves work for the receiving primary, which
 * scans its recent log records once per section.
 */
function joined(sections: readonly ImportedSection[]): ImportedSection[] {
  const all: ImportedSection[] = []
  for (const next of sections) {
    const last = all.at(-1)
    const { changes } = next.section
    if (last === undefined || !continues(last.section, next.section)) {
      all.push(next)
      continue
    }
    all[all.length - 1] = {
      section: { ...next.section, from: last.section.from, changes: last.section.changes.concat(changes) },
      isFirst: last.isFirst,
      stamps: last.stamps.concat(next.stamps),
    }
  }
  return all
}

/**
 * Returns whether a section (batch of changes) can be merged with the section `last`. It must directly follow `last` in
 * the same stream and the same epoch. In a new epoch, the sending partition may have restarted its log and forgotten
 * the changes that it had received from other sites.
 */
function continues(last: Section, { stream, from, to }: Section): boolean {
  return (
    stream === last.stream && to.epoch === last.to.epoch && !isAfter(from, last.to) && !isAfter(last.to, from)
  )
}

function isLarge({ changes }: Section): boolean {
  return changes.length === 1 && (changes[0]?.value?.bytes.length ?? 0) > INLINE_VALUE_BYTES_MAX
}
