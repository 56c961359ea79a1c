/**
 * A consistency checker for the values that applications read in several sites. The checker knows only the
 * applications' calls and their true times, and nothing about logs or cursors.
 *
 * No site may serve a value that has expired, or a value that is outdated by a change which has arrived in that site:
 *
 * - A removal outdates every value, from any site, that was determined before the removal began. Such a value cannot
 *   reflect the removal.
 * - A set outdates earlier loads, and the values that the writing site had already served. If the clocks agree, a set
 *   also outdates all earlier sets.
 * - A change has arrived in its own site once it is acknowledged. It has arrived in another site once that site serves
 *   a later set from the same origin and partition, or once all sites have caught up. Tag invalidations use a separate
 *   stream, so they count as arrived only once all sites have caught up.
 */

export type Mode = 'active' | 'passive' | 'invalidate'

export interface Value {
  readonly id: number
  readonly filler?: Uint8Array
}

/**
 * A value that an application has tried to store. The time fields use the virtual clock, and hold `Infinity` until the
 * time is known.
 */
export interface Write {
  readonly id: number
  readonly kind: 'set' | 'load' | 'merge'
  readonly site: string
  readonly key: string
  readonly tags: readonly string[]
  readonly ttlMs: number
  readonly begunMs: number
  /**
   * The time at which the value was determined. For a loaded or merged value, this is when the loader or conflict
   * resolver was called. For a set, it equals `storedMs`. A removal that begins after this time makes the value
   * outdated.
   */
  decidedMs: number
  /** The time at which the write was acknowledged or its value was first read. */
  storedMs: number
  /** The time at which the writing call returned. */
  ackedMs?: number
  /** The time at which each site first served the value. */
  readonly servedMs: Map<string, number>
  /**
   * Whether another site may have forwarded the value as a copy. Such a copy can overtake earlier changes from the
   * value's own site.
   */
  mayBeRelayed: boolean
  /** Whether the writing site was sending its changes throughout the call. */
  isSent: boolean
}

interface Act {
  readonly site: string
  readonly what: string
  /** Whether the change reaches other sites before any later set of the same partition. */
  readonly isOrdered: boolean
}

interface Change extends Act {
  readonly ackedMs: number
  outdates: (write: Write) => boolean
  /** The time at which the change arrived, for each combination of site and partition. `placeOf` builds the keys. */
  readonly arrivedMs: Map<string, number>
}

interface Expiry {
  readonly key: string
  readonly ttlMs: number
  ackedMs: number
}

interface WitnessPorts {
  readonly mode: Mode
  /** The maximum difference between any two wall clocks. */
  readonly skewMs: number
  nowMs(): number
  violation(what: string): void
}

const UNKNOWN = Number.POSITIVE_INFINITY
/** The tolerance for comparing times, because log records store whole milliseconds. */
const ROUNDING_MS = 2
/** The longest delay of a frame in the simulated network. */
const RECORD_DELAY_MS = 100

export class SiteWitness {
  readonly #ports: WitnessPorts
  readonly #writes: Write[] = []
  readonly #changes: Change[] = []
  readonly #expiries: Expiry[] = []
  /** The time until which each site had node faults, during which its primaries may have changed. */
  readonly #troubledMs = new Map<string, number>()
  readonly #copies: { readonly site: string; endedMs: number }[] = []
  readonly #rebuiltMs = new Map<string, number>()
  /** Counts the values from other sites that a site has served. Each value counts once per serving site. */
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

  /** Records that a set or a merge was acknowledged. */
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

  /** Records that a removal was acknowledged. */
  removed(removal: Act, begunMs: number, covers: (write: Write) => boolean): void {
    this.#changed({ ...removal, outdates: (old) => old.decidedMs < begunMs && covers(old) })
  }

  /**
   * Records the start of a call that changes a key's expiry. The caller must set `ackedMs` of the result once the call
   * succeeds.
   */
  beginExpiry(key: string, ttlMs: number): Expiry {
    const expiry = { key, ttlMs, ackedMs: UNKNOWN }
    this.#expiries.push(expiry)
    return expiry
  }

  /**
   * Records that a site begins to copy entries to other sites. The caller must set `endedMs` of the result once the
   * copy ends.
   */
  beginCopy(site: string): { endedMs: number } {
    for (const write of this.#writes) if (write.site !== site) write.mayBeRelayed = true
    const copy = { site, endedMs: UNKNOWN }
    this.#copies.push(copy)
    return copy
  }

  /** Checks the result of a read, which must reflect every change that had arrived in the site by `sinceMs`. */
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
    // If the writing site had node faults, count the time to live from the write's acknowledgement. A site that lost
    // its memory may have executed the write a second time, which restarts the time to live.
    let endMs = ((hadTrouble(write.site) && write.ackedMs) || write.storedMs) + write.ttlMs
    for (const expiry of this.#expiries)
      if (expiry.key === key && expiry.ackedMs >= write.begunMs)
        endMs = Math.max(endMs, expiry.ackedMs + expiry.ttlMs)
    // Allow a later expiry after node faults, because a new primary's clock lags by the delay of the last log record
    // that it received (`PartitionClock`).
    if (hadTrouble(site) || hadTrouble(write.site)) endMs += RECORD_DELAY_MS
    if (sinceMs > endMs + this.#ports.skewMs + ROUNDING_MS) fail(`which expired at ${endMs.toFixed(1)}`)
  }

  /** Checks the result of a linearizable read, and infers from it which changes have arrived in the site. */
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

  /** Records that a site was rebuilt. Its new cluster has none of the changes that had arrived in the old cluster. */
  rebuilt(site: string): void {
    this.#rebuiltMs.set(site, this.#ports.nowMs())
    for (const { arrivedMs } of this.#changes)
      for (const place of arrivedMs.keys()) if (place.startsWith(`${site}{`)) arrivedMs.delete(place)
  }

  /**
   * Records that a passive site was promoted to be the source. The site keeps its entries, so the checker ignores from
   * now on the changes that never reached this site.
   */
  promoted(site: string): void {
    for (const change of this.#changes) {
      const { outdates } = change
      const places = new Set(change.arrivedMs.keys())
      if (change.site !== site) change.outdates = (old) => places.has(placeOf(site, old.key)) && outdates(old)
    }
  }

  /**
   * Marks every change so far as arrived in the given sites. Call this once all sites have caught up with each other.
   */
  atRest(sites: readonly string[], keys: readonly string[]): void {
    for (const change of this.#changes)
      for (const site of sites) for (const key of keys) this.#arrived(change, site, key)
  }

  /**
   * Checks that a reported conflict is real. Two sets conflict only if neither site had served the other site's value
   * before making its own set.
   */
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

/**
 * Returns an identifier for the site and the key's partition. Keys begin with a `{group}` hash tag, and the keys of one
 * group share a partition.
 */
function placeOf(site: string, key: string): string {
  return site + key.slice(0, key.indexOf('}'))
}
