/**
 * Judges what applications read in several sites. It knows only their calls, on one true clock, and nothing of logs or cursors.
 *
 * - A removal outdates each value that was decided before it began, in whichever site. That value can't have seen the removal.
 * - A set outdates the loads before it, and the values that its site had served. With true clocks it outdates all earlier sets.
 * - A change has arrived in its own site once it is acknowledged. It has arrived in another once that serves a later set of the
 *   same site and partition, or once the sites are at rest. Invalidations of tags travel apart, so for them only the latter holds.
 *
 * No site may serve a value that is outdated by a change which has arrived there, or that has outlived its time.
 */

export type Mode = 'active' | 'passive' | 'invalidate'

export interface Value {
  readonly id: number
  readonly filler?: Uint8Array
}

/** A value that an application has tried to store. Times are virtual, and infinite until they are known. */
export interface Write {
  readonly id: number
  readonly kind: 'set' | 'load' | 'merge'
  readonly site: string
  readonly key: string
  readonly tags: readonly string[]
  readonly ttlMs: number
  readonly begunMs: number
  /** A removal that begins later outdates it: when its loader or resolver was called, or else `storedMs`. */
  decidedMs: number
  /** When it was acknowledged or first read. */
  storedMs: number
  /** When its call returned. */
  ackedMs?: number
  /** By site, when it was first read there. */
  readonly servedMs: Map<string, number>
  /** Whether a further site may have sent it on as a copy, so that it may overtake the log of its own. */
  mayBeRelayed: boolean
  /** Whether its site was a sender throughout the call. */
  isSent: boolean
}

interface Act {
  readonly site: string
  readonly what: string
  /** Whether later sets of the partition travel behind it. */
  readonly isOrdered: boolean
}

interface Change extends Act {
  readonly ackedMs: number
  outdates: (write: Write) => boolean
  /** By `placeOf`. */
  readonly arrivedMs: Map<string, number>
}

interface Expiry {
  readonly key: string
  readonly ttlMs: number
  ackedMs: number
}

interface WitnessPorts {
  readonly mode: Mode
  /** The most by which two wall clocks differ. */
  readonly skewMs: number
  nowMs(): number
  violation(what: string): void
}

const UNKNOWN = Number.POSITIVE_INFINITY
/** Logs hold whole milliseconds. */
const ROUNDING_MS = 2
/** The slowest frame of the simulated network. */
const RECORD_DELAY_MS = 100

export class SiteWitness {
  readonly #ports: WitnessPorts
  readonly #writes: Write[] = []
  readonly #changes: Change[] = []
  readonly #expiries: Expiry[] = []
  /** By site, until when its primaries may have changed. */
  readonly #troubledMs = new Map<string, number>()
  readonly #copies: { readonly site: string; endedMs: number }[] = []
  readonly #rebuiltMs = new Map<string, number>()
  /** Reads of a value from another site, for the first time in the reader's. */
  arrivals = 0

  constructor(ports: WitnessPorts) {
    this.#ports = ports
  }

  /** @param decidedMs when the data of a load or a merge was read */
  begin(given: Pick<Write, 'kind' | 'site' | 'key' | 'tags' | 'ttlMs'>, decidedMs: number = UNKNOWN): Write {
    const begunMs = this.#ports.nowMs()
    const write = {
      ...given,
      id: this.#writes.length,
      begunMs,
      decidedMs,
      storedMs: UNKNOWN,
      servedMs: new Map(),
      mayBeRelayed: this.#copies.some(({ site, endedMs }) => site !== given.site && endedMs > begunMs),
      isSent: false,
    }
    this.#writes.push(write)
    return write
  }

  writeOf({ id }: Value): Write {
    const write = this.#writes[id]
    if (write === undefined) throw new Error(`nobody has written the value ${id}`)
    return write
  }

  /** A set or a merge was acknowledged. */
  stored(write: Write, isSent: boolean): void {
    const { mode, skewMs } = this.#ports
    const { site, key, begunMs } = write
    write.isSent = isSent
    write.ackedMs = this.#ports.nowMs()
    this.#served(write, site)
    if (!isSent) return
    const beats = (old: Write): boolean => {
      if (mode !== 'active' || old.kind === 'load') return old.decidedMs < begunMs
      if (skewMs === 0 && old.storedMs + ROUNDING_MS < begunMs) return true
      return (old.servedMs.get(site) ?? UNKNOWN) < begunMs && (old.site === site || !old.mayBeRelayed)
    }
    const what = `${write.kind} ${write.id}`
    this.#changed({ site, what, isOrdered: true, outdates: (old) => old.key === key && beats(old) })
  }

  /** A removal was acknowledged. */
  removed(removal: Act, begunMs: number, covers: (write: Write) => boolean): void {
    this.#changed({ ...removal, outdates: (old) => old.decidedMs < begunMs && covers(old) })
  }

  /** The caller sets `ackedMs`. */
  beginExpiry(key: string, ttlMs: number): Expiry {
    const expiry = { key, ttlMs, ackedMs: UNKNOWN }
    this.#expiries.push(expiry)
    return expiry
  }

  /** The caller sets `endedMs`. */
  beginCopy(site: string): { endedMs: number } {
    for (const write of this.#writes) if (write.site !== site) write.mayBeRelayed = true
    const copy = { site, endedMs: UNKNOWN }
    this.#copies.push(copy)
    return copy
  }

  /** Checks an answer that has to show all that had arrived by `sinceMs`. */
  check(reader: string, site: string, key: string, value: Value | undefined, sinceMs: number): void {
    if (value === undefined) return
    const write = this.writeOf(value)
    const fail = (why: string): void =>
      this.#ports.violation(
        `${reader} in ${site} gets ${write.kind} ${write.id} of ${write.site} for ${key}, ${why}`,
      )
    if (write.key !== key) fail(`which belongs to ${write.key}`)
    const place = placeOf(site, key)
    for (const { site: origin, what, ackedMs, arrivedMs, outdates } of this.#changes) {
      const isOwn = origin === site && ackedMs > (this.#rebuiltMs.get(site) ?? 0)
      const knownMs = isOwn ? ackedMs : (arrivedMs.get(place) ?? UNKNOWN)
      if (knownMs < sinceMs && outdates(write))
        fail(`though ${what} of ${origin} (at ${ackedMs.toFixed(1)}) had arrived by ${knownMs.toFixed(1)}`)
    }
    const hadTrouble = (one: string): boolean => (this.#troubledMs.get(one) ?? -1) >= write.begunMs
    // A site that loses its memory may execute a call again.
    let endMs = ((hadTrouble(write.site) && write.ackedMs) || write.storedMs) + write.ttlMs
    for (const expiry of this.#expiries)
      if (expiry.key === key && expiry.ackedMs >= write.begunMs)
        endMs = Math.max(endMs, expiry.ackedMs + expiry.ttlMs)
    // The clock of a new primary is late by the delay of its last record (`PartitionClock`).
    if (hadTrouble(site) || hadTrouble(write.site)) endMs += RECORD_DELAY_MS
    if (sinceMs > endMs + this.#ports.skewMs + ROUNDING_MS) fail(`which expired at ${endMs.toFixed(1)}`)
  }

  /** Checks the answer of a linearizable read, and learns from it what has arrived. */
  read(site: string, key: string, value: Value | undefined, sinceMs: number): void {
    this.check('a read', site, key, value, sinceMs)
    if (value === undefined) return
    const write = this.writeOf(value)
    const isNews = write.site !== site && !write.servedMs.has(site)
    this.#served(write, site)
    if (!isNews) return
    this.arrivals++
    if (write.mayBeRelayed) return
    for (const change of this.#changes)
      if (change.isOrdered && change.site === write.site && change.ackedMs < write.begunMs)
        this.#arrived(change, site, key)
  }

  troubled(site: string, isOver: boolean): void {
    this.#troubledMs.set(site, isOver ? this.#ports.nowMs() : UNKNOWN)
  }

  /** A new cluster knows nothing of what had arrived in the one before. */
  rebuilt(site: string): void {
    this.#rebuiltMs.set(site, this.#ports.nowMs())
    for (const { arrivedMs } of this.#changes)
      for (const place of arrivedMs.keys()) if (place.startsWith(`${site}{`)) arrivedMs.delete(place)
  }

  /** A promoted site keeps its entries, so the changes that it has not got are void. */
  promoted(site: string): void {
    for (const change of this.#changes) {
      const { outdates } = change
      const places = new Set(change.arrivedMs.keys())
      if (change.site !== site) change.outdates = (old) => places.has(placeOf(site, old.key)) && outdates(old)
    }
  }

  /** Everything that was sent so far has to have arrived in these sites. */
  atRest(sites: readonly string[], keys: readonly string[]): void {
    for (const change of this.#changes)
      for (const site of sites) for (const key of keys) this.#arrived(change, site, key)
  }

  /** Two sets conflict only if neither site had served the other's before. */
  conflict(key: string, values: readonly Value[]): void {
    const writes = values.map((value) => this.writeOf(value))
    const [a, b] = writes
    const saw = (one: Write, other: Write): boolean =>
      !other.mayBeRelayed && (other.servedMs.get(one.site) ?? UNKNOWN) < one.begunMs
    const isTrue = a && b && a.site !== b.site && !saw(a, b) && !saw(b, a)
    if (!isTrue || writes.some((write) => write.key !== key || write.kind === 'load'))
      this.#ports.violation(`${writes.map(({ id }) => id).join(' and ')} are no conflict of ${key}`)
  }

  #served(write: Write, site: string): void {
    const nowMs = this.#ports.nowMs()
    write.storedMs = Math.min(write.storedMs, nowMs)
    write.decidedMs = Math.min(write.decidedMs, nowMs)
    if (!write.servedMs.has(site)) write.servedMs.set(site, nowMs)
  }

  #changed(change: Act & Pick<Change, 'outdates'>): void {
    this.#changes.push({ ...change, ackedMs: this.#ports.nowMs(), arrivedMs: new Map() })
  }

  #arrived({ arrivedMs }: Change, site: string, key: string): void {
    const place = placeOf(site, key)
    if (!arrivedMs.has(place)) arrivedMs.set(place, this.#ports.nowMs())
  }
}

/** Keys begin with a `{group}`, and those of one group share a partition. */
function placeOf(site: string, key: string): string {
  return site + key.slice(0, key.indexOf('}'))
}
