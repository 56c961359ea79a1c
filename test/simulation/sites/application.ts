/**
 * Simulates the application of one site. The application changes and reads a few keys with every kind of call, and
 * reports each call to the consistency checker (`world.witness`).
 */

import type { Cache } from '../../../src/client/cache.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import type { SimulatedHost } from '../../../src/testing/simulated-host.ts'
import type { Site } from './site.ts'
import type { Value, Write } from './witness.ts'
import { REGION_TTL_MS, type SiteEvent, type World } from './world.ts'

const TAGS = ['red', 'blue', 'rare']
const LARGE_BYTES = 70_000
const STALENESS_MS = 500
/**
 * The time limit for a write, which shows that writes do not wait for other sites. It is longer than a call takes in a
 * healthy cluster, and shorter than any network cut between sites.
 */
const LOCAL_CALL_MS_MAX = 400
const EXPECTED = new Set(['OUTCOME_UNKNOWN', 'ABORTED', 'WRONG_CLUSTER'])

export class Application {
  readonly cache: Cache<Value>
  readonly near: Cache<Value> | undefined
  readonly #world: World
  readonly #site: Site
  readonly #host: SimulatedHost
  readonly #isCutOff: () => boolean
  readonly #hasLargeValues: boolean
  /**
   * The probability that a randomly drawn clear or pattern invalidation is executed rather than replaced by a set. The
   * probability varies by run, because frequent clears leave little data to compare.
   */
  readonly #wideShare: number

  /** @param isCutOff returns whether the application's site is currently cut off from another site */
  constructor(world: World, site: Site, isCutOff: () => boolean) {
    this.#isCutOff = isCutOff
    this.#world = world
    this.#site = site
    this.#host = site.host('app')
    this.#hasLargeValues = world.chance(0.1)
    this.#wideShare = world.keepsEntries ? 0 : world.pick([0, 0.3, 1])
    this.cache = site.connect(this.#host)
    this.cache.on('loaderError', () => {})
    if (world.chance(0.3))
      this.near = site.connect(site.host('near'), { nearCache: { maxStaleness: STALENESS_MS } })
  }

  /** Makes random calls while `isBusy` returns true, and resolves once the last call has ended. */
  async run(isBusy: () => boolean): Promise<void> {
    const world = this.#world
    const repeat = async (pauseMsMax: number, step: () => Promise<unknown>): Promise<void> => {
      while (isBusy()) {
        await step().catch((error: unknown) => noteError(world, error))
        await sleep(this.#host, world.between(1, pauseMsMax))
      }
    }
    const paceMs = world.pick([120, 300, 900])
    await Promise.all([
      repeat(paceMs, () => this.#change()),
      repeat(paceMs, () => this.load(world.pick(world.keys))),
      repeat(200, () => this.read(world.keys)),
      this.near && repeat(200, () => this.readNear(world.pick(world.keys))),
    ])
  }

  async read(keys: readonly string[]): Promise<(Value | undefined)[]> {
    const { witness, nowMs, log } = this.#world
    const sinceMs = nowMs()
    const values = await this.cache.mget(keys, { read: 'linearizable' })
    if (log.isTracing)
      log.say(`${this.#site.name} reads ${values.map((value) => value?.id ?? '-').join(' ')}`)
    for (const [i, key] of keys.entries()) witness.read(this.#site.name, key, values[i], sinceMs)
    return values
  }

  async readNear(key: string): Promise<Value | undefined> {
    const world = this.#world
    const sinceMs = world.nowMs() - STALENESS_MS
    if (this.near?.peek(key) !== undefined) world.tally('near hits')
    const value = await this.near?.get(key)
    // Skip the check while the site has node faults. A paused primary may have been replaced, and may still answer a
    // read with an outdated value when it resumes.
    if (!this.#site.isTroubled) world.witness.check('a near cache', this.#site.name, key, value, sinceMs)
    return value
  }

  async set(key: string, ttlMs: number, tags: readonly string[], isLarge = false): Promise<Write> {
    const world = this.#world
    const site = this.#site
    const write = world.witness.begin({ kind: 'set', site: site.name, key, tags, ttlMs })
    const { id, begunMs } = write
    world.count(isLarge ? 'large sets' : 'sets', `${site.name} ${key} = ${id} [${tags}] for ${ttlMs} ms`)
    const value = isLarge ? { id, filler: new Uint8Array(LARGE_BYTES) } : { id }
    await this.cache.set(key, value, { ttl: ttlMs, tags, ...(world.chance(0.2) && { grace: 5000 }) })
    world.witness.stored(write, site.hasSentSince(begunMs))
    return write
  }

  async load(key: string): Promise<void> {
    const world = this.#world
    const site = this.#site.name
    const tags = this.#someTags()
    const ttlMs = this.#someTtlMs()
    const loader = async (): Promise<Value> => {
      const { id } = world.witness.begin({ kind: 'load', site, key, tags, ttlMs }, world.nowMs())
      world.count('loads', `${site} ${key} = ${id} [${tags}] for ${ttlMs} ms`)
      await sleep(this.#host, world.between(1, 500))
      return { id }
    }
    await this.cache.getOrSet(key, loader, { ttl: ttlMs, tags })
  }

  async expire(key: string, ttlMs: number | undefined): Promise<void> {
    const world = this.#world
    const expiry = world.witness.beginExpiry(key, ttlMs ?? REGION_TTL_MS)
    world.count('expiries', `${this.#site.name} ${key} in ${expiry.ttlMs} ms`)
    await (ttlMs === undefined ? this.cache.touch(key) : this.cache.expire(key, ttlMs))
    expiry.ackedMs = world.nowMs()
  }

  delete(key: string, mode: 'delete' | 'stale' = 'delete'): Promise<void> {
    const call = () => this.cache.delete(key, { mode })
    return this.#remove('deletes', `${mode} ${key}`, call, (write) => write.key === key)
  }

  invalidateTag(tag: string, mode: 'delete' | 'stale' = 'delete'): Promise<void> {
    const call = () => this.cache.invalidateTags(tag, { mode })
    return this.#remove('tag invalidations', `${mode} #${tag}`, call, ({ tags }) => tags.includes(tag))
  }

  async #change(): Promise<void> {
    const world = this.#world
    const site = this.#site
    // A passive site only reads and loads.
    if (world.mode === 'passive' && site.isMember && site.sendsSinceMs === undefined) return
    const begunMs = world.nowMs()
    const wasCutOff = this.#isCutOff()
    try {
      await this.#someChange(world.pick(world.keys))
      if (wasCutOff && this.#isCutOff()) world.tally('writes during a cut')
    } finally {
      const tookMs = world.nowMs() - begunMs
      if (
        site.isSpared &&
        !site.losesFollowers &&
        begunMs >= world.changingUntilMs &&
        tookMs > LOCAL_CALL_MS_MAX
      )
        world.log.violation(`a write in ${site.name}, whose nodes are sound, took ${tookMs.toFixed(0)} ms`)
    }
  }

  #someChange(key: string): Promise<unknown> {
    const world = this.#world
    const dice = world.between(0, 99)
    const mode = world.chance(0.25) ? 'stale' : 'delete'
    if (dice < 14) return this.delete(key, mode)
    if (dice < 20) return this.invalidateTag(world.pick(TAGS), mode)
    if (dice < 32) return this.expire(key, world.chance(0.3) ? undefined : this.#someTtlMs())
    if (dice < 38 && world.chance(this.#wideShare)) return this.#removeMany(key)
    return this.set(key, this.#someTtlMs(), this.#someTags(), this.#hasLargeValues && world.chance(0.05))
  }

  #removeMany(key: string): Promise<void> {
    const { cache } = this
    const group = key.slice(0, key.indexOf(':'))
    const by = (strategy: string, target: string, matches: (one: string) => boolean): Promise<void> => {
      const call = () => cache.invalidate(strategy, target)
      return this.#remove('pattern invalidations', `${strategy} ${target}`, call, (write) =>
        matches(write.key),
      )
    }
    return this.#world.pick([
      () => by('cascade', key, (one) => one === key || one.startsWith(`${key}:`)),
      () => by('pattern', `${group}:1*`, (one) => one.startsWith(`${group}:1`)),
      () => by('pattern', '*:2', (one) => one.endsWith(':2')),
      () =>
        this.#remove(
          'clears',
          'clear',
          () => cache.clear(),
          () => true,
        ),
    ])()
  }

  async #remove(
    event: SiteEvent,
    what: string,
    call: () => Promise<unknown>,
    covers: (write: Write) => boolean,
  ): Promise<void> {
    const world = this.#world
    const site = this.#site
    const begunMs = world.nowMs()
    world.count(event, `${site.name} ${what}`)
    await call()
    // Report the removal to the consistency checker only if it was sent to the other sites. Otherwise these sites still
    // hold the value, and may legitimately replicate it back.
    if (!site.hasSentSince(begunMs)) return
    const isOrdered = event !== 'tag invalidations'
    world.witness.removed({ site: site.name, what, isOrdered }, begunMs, covers)
  }

  #someTags(): string[] {
    return TAGS.filter((tag) => this.#world.chance(tag === 'rare' ? 0.05 : 0.25))
  }

  #someTtlMs(): number {
    return this.#world.pick([400, 1500, REGION_TTL_MS, REGION_TTL_MS])
  }
}

/** Counts an error that the injected faults can explain, and reports any other error as a violation. */
export function noteError(world: World, error: unknown): void {
  if (error instanceof CacheError && (error.retryable || EXPECTED.has(error.code))) {
    world.tally(error.code)
    world.log.say(`${error.code} ${error.message}`)
  } else world.log.violation(`an application got ${error instanceof Error ? error.stack : String(error)}`)
}
