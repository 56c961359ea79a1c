/**
 * Implements `syncAcrossRegions`, which resends existing entries to the other sites. It works one batch at a time, so
 * that no queue overflows (X16).
 *
 * The replication stream shows only that a site has processed an entry, not whether the site stored or dropped it. Each
 * site is therefore asked afterwards whether it has the entry.
 */

import type { Cache } from '../client/cache.ts'
import { CacheClient } from '../client/cache-client.ts'
import { checkSignal } from '../client/calls/signals.ts'
import { KEY_BUFFER_BYTES, writeStoredKey } from '../client/calls/target.ts'
import type { CallOptions } from '../client/options/client-options.ts'
import { allAnswers } from '../client/searches/search.ts'
import { CacheError, invalidArgument, toCacheError } from '../kernel/errors.ts'
import { checkType, refuseUnknown, shown } from '../kernel/option-checks.ts'
import type { SiteMember } from '../topology/sites.ts'
import { Opcode } from '../wire/operations.ts'
import { COPY_ANSWER, COPY_REQUEST, type CopyAnswer, encode, readAnswer } from '../wire/site-requests.ts'
import type { Bus, SiteClients } from './bus.ts'
import { missingSynchronizer } from './election.ts'
import { clientOf, type Membership, REMOTE_CALL_OPTIONS, SiteClient } from './site-client.ts'
import type { SyncOptions, SyncProgress, SyncSelection } from './synchronizer-types.ts'

/**
 * The number of keys per batch. A batch holds at most 16 MiB of values, because large values are sent separately, one
 * at a time.
 */
const BATCH_KEYS = 256
const DELIVERY_MS = 30_000

/**
 * Asks the nodes to resend existing entries to the other sites. This works in any process, because the actual sending
 * is left to whichever synchronizer is currently elected.
 */
export class Copies {
  /** The application's client. Unlike `#client`, it applies the application's key prefix. */
  readonly #cache: CacheClient<unknown>
  readonly #client: SiteClient
  readonly #bus: Bus
  readonly #room = new Uint8Array(KEY_BUFFER_BYTES)
  #others: SiteClients | undefined

  constructor(cache: Cache<unknown>, bus: Bus) {
    this.#cache = clientOf(cache)
    this.#client = new SiteClient(cache, cache.regionName)
    this.#bus = bus
  }

  async syncAcrossRegions(what: SyncSelection, options: SyncOptions = {}): Promise<SyncProgress> {
    refuseUnknown(options, ['regions', 'signal', 'onProgress'], 'syncAcrossRegions')
    if (typeof what === 'object')
      refuseUnknown(what, ['keys', 'pattern'], 'the selection of syncAcrossRegions')
    const { regions, signal, onProgress } = options ?? {}
    if (typeof signal?.addEventListener !== 'function') checkSignal(signal)
    if (onProgress !== undefined && onProgress !== null) checkType(onProgress, 'onProgress', 'function')
    const callOptions = signal === undefined ? {} : { signal }
    await this.#client.calls.locate('stats', callOptions)
    const { membership } = this.#client
    if (membership === undefined)
      throw invalidArgument(
        `the region ${this.#cache.regionName} has no other sites: link them with \`ringcache site add\``,
      )
    const targets = targetsOf(membership, regions)
    const sites = targets.length < membership.sites.members.length - 1 ? targets.map(({ id }) => id) : []
    this.#others ??= this.#bus.clients?.(this.#cache.regionName, membership.self.name)
    const progress = { sent: 0, dropped: 0, skipped: 0, bytes: 0 }
    const copy = async (key: Buffer, mayBeLarge: boolean): Promise<CopyAnswer> => {
      const answer = await this.#copy(key, mayBeLarge, sites, callOptions)
      if (answer.outcome === 'absent') progress.skipped++
      if (answer.outcome !== 'sent') return answer
      const held = await allAnswers(targets.map((site) => this.#holds(site, key.toString(), callOptions)))
      if (held.includes(false)) progress.dropped++
      else {
        progress.sent++
        progress.bytes += answer.bytes
      }
      return answer
    }
    const send = async (names: readonly string[]): Promise<void> => {
      const room = this.#room
      const keys = names.map((name) =>
        Buffer.from(room.subarray(0, writeStoredKey(this.#cache.handle, name, room, 0))),
      )
      const answers = await allAnswers(keys.map((key) => copy(key, false)))
      for (const [i, key] of keys.entries()) if (answers[i]?.outcome === 'large') await copy(key, true)
      onProgress?.({ ...progress })
    }
    const batch: string[] = []
    for (const keys of sourcesOf(this.#cache, what, callOptions))
      for await (const key of keys) if (batch.push(key) === BATCH_KEYS) await send(batch.splice(0))
    if (batch.length > 0) await send(batch)
    return progress
  }

  /** Returns the reason why no entries can be sent, or undefined if no reason is known. Never rejects. */
  obstacle(): Promise<string | undefined> {
    return missingSynchronizer(this.#client)
  }

  async close(): Promise<void> {
    await this.#others?.close()
  }

  #copy(
    key: Buffer,
    mayBeLarge: boolean,
    sites: readonly number[],
    options: CallOptions,
  ): Promise<CopyAnswer> {
    const request = (): Uint8Array => encode(COPY_REQUEST, { key, mayBeLarge, sites })
    const operation = { opcode: Opcode.copy, at: key.toString(), request, answer: readAnswer(COPY_ANSWER) }
    return this.#client
      .ask(operation, { ...options, timeout: DELIVERY_MS })
      .catch((cause) => this.#explain(cause))
  }

  async #explain(cause: unknown): Promise<never> {
    if (toCacheError(cause).code !== 'TIMEOUT') throw cause
    const advice = (await this.obstacle()) ?? 'see `ringcache site status` for a link that is cut'
    const text = `entries have not reached the other sites within ${DELIVERY_MS / 1000} s: ${advice}`
    throw new CacheError('TIMEOUT', text, { cause })
  }

  /**
   * Returns whether another site has the key. If the site cannot be asked, the key is assumed to be there. This happens
   * if the bus has no direct connection to the site, or if the caller lacks read permission there.
   */
  async #holds(site: SiteMember, key: string, options: CallOptions): Promise<boolean> {
    if (this.#others === undefined) return true
    try {
      const { core, calls } = new SiteClient(await this.#others.of(site), this.#cache.regionName)
      return await new CacheClient(core, calls.region).has(key, {
        ...options,
        ...REMOTE_CALL_OPTIONS,
        read: 'primary',
      })
    } catch (cause) {
      const { code, message } = toCacheError(cause)
      if (code === 'PERMISSION_DENIED') return true
      throw new CacheError(code, `the site ${site.name} cannot be asked what has arrived: ${message}`, {
        cause,
      })
    }
  }
}

/**
 * Resolves site names to the sites to send to. The local site's name is accepted and skipped, so that all sites can use
 * the same list.
 */
function targetsOf({ sites, self }: Membership, names: readonly string[] | undefined): SiteMember[] {
  const others = sites.members.filter((member) => member !== self)
  if (names === undefined) return others
  const isKnown = Array.isArray(names) && names.every((one) => sites.members.some(({ name }) => name === one))
  const targets = isKnown ? others.filter(({ name }) => names.includes(name)) : []
  if (targets.length > 0) return targets
  throw invalidArgument(
    `${self.name} cannot send to ${Array.isArray(names) ? `[${names.map(shown)}]` : shown(names)}: give a list of its other sites, which are ${others.map(({ name }) => name).join(', ')}`,
  )
}

function sourcesOf(
  cache: Cache<unknown>,
  what: SyncSelection,
  options: { readonly signal?: AbortSignal },
): (Iterable<string> | AsyncIterable<string>)[] {
  if (typeof what === 'string') return [[what]]
  const { keys, pattern }: { keys?: unknown; pattern?: unknown } =
    typeof what === 'object' && what !== null ? what : {}
  if (Array.isArray(keys) && pattern === undefined) return [keys]
  const patterns = [pattern].flat()
  if (keys === undefined && patterns.every((one) => typeof one === 'string'))
    return patterns.map((one) => cache.scan(one, options))
  throw invalidArgument("syncAcrossRegions needs a key, { keys: [...] } or { pattern: 'user:*' }")
}
