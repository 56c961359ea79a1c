/**
 * The synchronizer of a region. While it is elected and the region has other sites, it runs a *session*, in which the
 * bus is open, a sender reads changes, and receivers import changes. When the list of sites changes, a new session
 * resumes from the positions that the nodes have recorded as delivered.
 */

import { setMaxListeners } from 'node:events'
import type { Cache } from '../client/cache.ts'
import type { CacheClient } from '../client/cache-client.ts'
import { KeyFetchNeeded } from '../client/codecs/late-value.ts'
import { KEEP_EXPIRY } from '../client/operations/set.ts'
import { CacheError, invalidArgument, toCacheError } from '../kernel/errors.ts'
import { checkAwaited, checkType, integerIn, refuseUnknown } from '../kernel/option-checks.ts'
import { isSender } from '../topology/sites.ts'
import { Opcode } from '../wire/operations.ts'
import type { SiteLinkStatus } from '../wire/services/site-status.ts'
import type { SiteMessage } from '../wire/site-changes.ts'
import { type RivalValue, readAnswer, SITE_STATUS, type SiteConflict } from '../wire/site-requests.ts'
import type { Bus, BusContext } from './bus.ts'
import { Copies } from './copies.ts'
import { direct } from './direct.ts'
import { Election } from './election.ts'
import { Receiver } from './receiver.ts'
import { Sender } from './sender.ts'
import { clientOf, type Membership, persist, type Services, SiteClient } from './site-client.ts'
import type {
  ConflictingValue,
  ConflictVersions,
  Synchronizer,
  SynchronizerOptions,
  SynchronizerStatus,
  SyncOptions,
  SyncProgress,
  SyncSelection,
} from './synchronizer-types.ts'

const QUEUE_BYTES = 64 * 1024 * 1024
/** The minimum interval between two reports of errors with the same code. */
const REPORT_MS = 10_000

type Listener<V> = (key: string, versions: ConflictVersions<V>) => unknown

interface Session {
  /** Identifies the cluster and the version of the site list for which the session was started. */
  readonly name: string
  readonly stop: AbortController
  readonly ended: Promise<void>
}

/**
 * Starts a synchronizer for the region of this client. The region need not have other sites yet.
 * @throws CacheError INVALID_ARGUMENT for an invalid option or region, UNKNOWN_REGION, or the error that prevents the
 * client from reaching its cluster
 */
export async function synchronizer<V = unknown>(
  region: Cache<V>,
  options: SynchronizerOptions = {},
): Promise<Synchronizer<V>> {
  const cache = clientOf(region)
  refuseUnknown(options, ['site', 'bus', 'onError', 'queueBytes'], 'synchronizer')
  const { site, bus = direct(), onError = warn, queueBytes = QUEUE_BYTES } = options ?? {}
  if (typeof bus?.open !== 'function') throw invalidArgument('bus must be direct(…) or kafka(…)')
  checkAwaited({ site })
  checkType(onError, 'onError', 'function')
  integerIn(queueBytes, 'queueBytes', 1)
  const client = new SiteClient(cache, cache.regionName)
  await client.calls.locate('stats', undefined)
  const { name, write } = client.calls.region.record(client.core.router.topology)
  if (write !== undefined)
    throw invalidArgument(
      `the region ${name} writes to a database, so it can't have other sites: use a region without \`write\``,
    )
  const problem = wrongSite(client.membership, site)
  if (problem !== undefined) throw problem
  return new RegionSynchronizer(cache, client, { site, bus, onError, queueBytes })
}

interface Settings {
  readonly site: string | undefined
  readonly bus: Bus
  readonly onError: (error: unknown) => void
  readonly queueBytes: number
}

class RegionSynchronizer<V> implements Synchronizer<V> {
  readonly #cache: CacheClient<V>
  readonly #client: SiteClient
  readonly #settings: Settings
  readonly #stop = new AbortController()
  readonly #copies: Copies
  readonly #election: Election
  readonly #elections: Promise<void>
  readonly #listeners = new Set<Listener<V>>()
  /** The time at which each error code was last reported. */
  readonly #reportedMs = new Map<string, number>()
  readonly #forget: () => void
  #session: Session | undefined
  #sender: Sender | undefined
  /** Resolves once all earlier sessions have ended. */
  #ended: Promise<unknown> = Promise.resolve()

  constructor(cache: CacheClient<V>, client: SiteClient, settings: Settings) {
    this.#cache = cache
    this.#client = client
    this.#settings = settings
    this.#copies = new Copies(cache, settings.bus)
    this.#election = new Election(client, this.#services(this.#stop.signal), () => this.#updateSession())
    this.#elections = this.#election.run()
    this.#forget = cache.on('closed', () => void this.close())
  }

  on(event: 'conflict', listener: Listener<V>): () => void {
    if (event !== 'conflict' || typeof listener !== 'function')
      throw invalidArgument("a synchronizer has one event: on('conflict', (key, versions) => …)")
    this.#listeners.add(listener)
    return () => void this.#listeners.delete(listener)
  }

  async resolveConflict(key: string, value: V, versions: ConflictVersions<V>): Promise<boolean> {
    const version = versions?.version
    if (version === undefined)
      throw invalidArgument('resolveConflict needs the versions that the event has given')
    const entry = await this.#cache.getEntry(key, { read: 'majority' })
    if (entry === undefined) return false
    const { tags, accessControl, ttlRemaining } = entry
    const ttl = ttlRemaining === undefined ? ('never' as const) : Math.max(1, Math.ceil(ttlRemaining))
    const kept = { tags, ttl, [KEEP_EXPIRY]: true, ...(accessControl === undefined ? {} : { accessControl }) }
    return (await this.#cache.set(key, value, { ...kept, when: { version } })).ok
  }

  async syncAcrossRegions(what: SyncSelection, options: SyncOptions = {}): Promise<SyncProgress> {
    if (this.#stop.signal.aborted) throw new CacheError('CLOSED', 'the synchronizer is closed')
    return this.#copies.syncAcrossRegions(what, options)
  }

  async status(): Promise<SynchronizerStatus> {
    const client = this.#client
    const ask = {
      opcode: Opcode.siteStatus,
      request: () => new Uint8Array(0),
      answer: readAnswer(SITE_STATUS),
    }
    const answers = await Promise.allSettled(client.core.router.nodes.map((at) => client.ask({ ...ask, at })))
    const [first] = answers
    if (first?.status === 'rejected' && answers.every(({ status }) => status === 'rejected')) {
      // CLOSED from a client that is still open means that the cluster was recreated, and the client has dropped its
      // old connections. Throw UNAVAILABLE instead, so that the caller retries.
      if (toCacheError(first.reason).code === 'CLOSED' && client.core.status.state !== 'closed')
        throw new CacheError('UNAVAILABLE', 'the cluster was created anew during this call: try again')
      throw first.reason
    }
    const bySite = new Map<string, SiteLinkStatus>()
    for (const row of answers.flatMap((answer) => (answer.status === 'fulfilled' ? answer.value : [])))
      bySite.set(row.site, merged(row, bySite.get(row.site)))
    return {
      site: client.membership?.self.name ?? '',
      isActive: this.#session !== undefined,
      incoming: [...bySite.values()],
      outgoing: [...(this.#sender?.outboxes ?? [])].map(([site, { bytes, waitedMs }]) => ({
        site,
        queuedBytes: bytes,
        waitedMs,
      })),
    }
  }

  async close(): Promise<void> {
    this.#stop.abort()
    this.#forget()
    this.#updateSession()
    await Promise.all([this.#elections, this.#ended, this.#copies.close()])
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  #services(signal: AbortSignal): Services {
    return { core: this.#client.core, signal, report: (error) => this.#report(error) }
  }

  #report(error: unknown): void {
    // Errors are not passed to `onError` once the client is closed. Such errors are expected, because the client's
    // calls begin to fail shortly before its `closed` event stops this synchronizer.
    if (this.#cache.status === 'closed') return
    const { code } = toCacheError(error)
    const nowMs = this.#client.core.clock.nowMs()
    if (nowMs - (this.#reportedMs.get(code) ?? Number.NEGATIVE_INFINITY) < REPORT_MS) return
    this.#reportedMs.set(code, nowMs)
    Promise.try(() => this.#settings.onError(error)).catch(warn)
  }

  /**
   * Starts, restarts or stops replication to the other sites, to match the election result and the current list of
   * sites.
   */
  #updateSession(): void {
    const isWanted = this.#election.isElected && !this.#stop.signal.aborted
    const membership = isWanted ? this.#client.membership : undefined
    const name = membership && JSON.stringify([membership.origin, membership.sites.version])
    if (name === this.#session?.name) return
    this.#session?.stop.abort()
    this.#ended = this.#session?.ended ?? this.#ended
    this.#session = undefined
    this.#sender = undefined
    if (membership === undefined || name === undefined) return
    const problem = wrongSite(membership, this.#settings.site)
    if (problem !== undefined) {
      this.#report(problem)
      return
    }
    const stop = new AbortController()
    // The limit on listeners is lifted, because every call that waits for a retry adds a listener to this signal.
    setMaxListeners(0, stop.signal)
    const services = this.#services(stop.signal)
    const ended = this.#ended.then(() => this.#run(membership, services)).catch(services.report)
    this.#session = { name, stop, ended }
  }

  async #run(membership: Membership, services: Services): Promise<void> {
    const { bus, queueBytes } = this.#settings
    const { signal } = services
    const context = this.#context(membership, services)
    const connection = await persist(services, () => bus.open(context))
    if (connection === undefined) return
    if (!signal.aborted && isSender(membership.sites, membership.self.name)) {
      const conflict = (one: SiteConflict): void => void this.#emitConflict(one).catch(services.report)
      this.#sender = new Sender(this.#client, services, { membership, connection, queueBytes, conflict })
      await this.#sender.run()
    }
    if (!signal.aborted) await new Promise((resolve) => signal.addEventListener('abort', resolve))
    await connection.close()
  }

  #context({ sites, self }: Membership, services: Services): BusContext {
    const region = this.#cache.regionName
    const peers = sites.members.filter((member) => member !== self)
    // Accept only messages for this region from a current peer. A broker may also deliver messages that were sent
    // before this site joined. Those messages have a `newestSite` below this site's id, and are skipped.
    const takes = ({ region: name, origin, newestSite }: SiteMessage): boolean =>
      name === region &&
      newestSite >= self.id &&
      peers.some(
        (peer) =>
          peer.id === origin.site && peer.clusterId === origin.clusterId && isSender(sites, peer.name),
      )
    const own = new Receiver(this.#client, services, takes)
    return {
      region,
      site: self.name,
      peers: peers.map(({ name, address }) => ({ name, address })),
      signal: services.signal,
      report: services.report,
      receive: (message) => own.receive(message),
      receiverAt(site, cache) {
        const report = (cause: unknown): void => {
          const { code, message } = toCacheError(cause)
          services.report(
            new CacheError(code, `the site ${site} does not get the changes of ${region}: ${message}`, {
              cause,
            }),
          )
        }
        const receiver = new Receiver(new SiteClient(cache, region), { ...services, report }, () => true)
        return (message) => receiver.receive(message)
      },
    }
  }

  async #emitConflict({ key, version, winner, loser }: SiteConflict): Promise<void> {
    const { core } = this.#client
    const { handle } = this.#cache
    const stored = Buffer.from(key).toString()
    if (this.#listeners.size === 0 || !stored.startsWith(handle.prefix)) return
    const decoded = async ({ site, timeMs, codec, bytes }: RivalValue): Promise<ConflictingValue<V>> => {
      let value: unknown
      try {
        value = core.values.decode(codec, bytes, 0, bytes.length, false, handle.unprefixed, stored)
      } catch (error) {
        if (!(error instanceof KeyFetchNeeded)) throw error
        value = await error.fetchKeyAndDecode()
      }
      // The cast is unchecked, because the application declares the type of the region's values.
      return { site, value: value as V, writtenAt: timeMs }
    }
    const versions = Object.assign([await decoded(winner), await decoded(loser)] as const, {
      version: core.versionOf(version.epoch, version.sequence),
    })
    await Promise.all(
      [...this.#listeners].map(async (listener) => listener(stored.slice(handle.prefix.length), versions)),
    )
  }
}

function wrongSite(membership: Membership | undefined, site: string | undefined): CacheError | undefined {
  if (membership === undefined || site === undefined || site === membership.self.name) return undefined
  return invalidArgument(
    `this cluster is the site ${membership.self.name}, not ${site}: check the client's nodes`,
  )
}

function merged(a: SiteLinkStatus, b: SiteLinkStatus | undefined): SiteLinkStatus {
  if (b === undefined) return a
  return {
    ...a,
    lagMs: Math.max(a.lagMs, b.lagMs),
    silentMs: a.silentMs === undefined ? b.silentMs : Math.min(a.silentMs, b.silentMs ?? a.silentMs),
    imported: a.imported + b.imported,
    gaps: a.gaps + b.gaps,
    conflicts: a.conflicts + b.conflicts,
    dropped: a.dropped + b.dropped,
  }
}

function warn(error: unknown): void {
  process.emitWarning(`ringcache/sites: ${toCacheError(error).message}`)
}
