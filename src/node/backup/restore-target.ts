/**
 * Writes restored entries through a client inside the node. Each entry goes to the primary of its key, and counts as
 * restored once a quorum of the replicas holds it.
 *
 * Temporary failures (a restarting node, a full queue) are retried with growing delays, for `RETRY_FOR_MS` in total.
 */

import type { RestoredEntry, RestoreMode, RestoreTarget, WriteResult } from '../../backup/restore-run.ts'
import type { SecurityTarget } from '../../backup/restore-security.ts'
import type { CacheClient } from '../../client/cache-client.ts'
import type { SetResult } from '../../client/calls/shown-entry.ts'
import { RawValue } from '../../client/codecs/raw-value.ts'
import type { Entry } from '../../client/operations/entry.ts'
import { OWN_TTL } from '../../client/operations/set.ts'
import type { SetOptions } from '../../client/options/client-options.ts'
import type { Clock } from '../../kernel/clock.ts'
import { CacheError } from '../../kernel/errors.ts'
import type { Version } from '../../kernel/ids.ts'
import type { Random } from '../../kernel/random.ts'
import type { Scheduler } from '../../kernel/scheduler.ts'
import type { Backoff } from '../../kernel/timing/backoff.ts'
import { isOutage, retrying } from '../../kernel/timing/retrying.ts'
import type { RegionRecord, Topology } from '../../topology/topology.ts'

export interface RestoreTargetPorts {
  readonly clock: Clock
  readonly scheduler: Scheduler
  readonly random: Random
  readonly security: SecurityTarget
  readonly awaitMemory?: RestoreTarget['awaitMemory']
  topology(): Topology | undefined
  createRegion(region: RegionRecord): Promise<void>
  /** @throws CacheError UNKNOWN_REGION, UNAVAILABLE */
  client(region: string): Promise<CacheClient<RawValue>>
}

const RETRY_FOR_MS = 120_000
const UNKNOWN_REGION_RETRY_MS = 10_000
const BACKOFF: Backoff = { firstMs: 50, maxMs: 2000 }
/** How often a conditional write of one key is tried while other clients keep changing the key. */
const CONDITIONAL_WRITES_MAX = 20

interface WriteOptions {
  readonly mode: RestoreMode
  readonly dryRun: boolean
  readonly signal?: AbortSignal
}

export class ClusterTarget implements RestoreTarget {
  readonly security: SecurityTarget
  readonly awaitMemory: RestoreTarget['awaitMemory']
  readonly #ports: RestoreTargetPorts
  readonly #clients = new Map<string, Promise<CacheClient<RawValue>>>()

  constructor(ports: RestoreTargetPorts) {
    this.#ports = ports
    this.security = ports.security
    this.awaitMemory = ports.awaitMemory
  }

  regions(): readonly RegionRecord[] {
    return this.#ports.topology()?.regions ?? []
  }

  /**
   * A number that grows whenever a partition restarts after losing its replicas. If the number changes during a
   * restore, restored entries may be lost.
   */
  losses(): number {
    return this.#ports.topology()?.partitions.reduce((sum, { recoveredAt }) => sum + recoveredAt, 0) ?? 0
  }

  createRegion(region: RegionRecord): Promise<void> {
    return this.#ports.createRegion(region)
  }

  write(region: string, entry: RestoredEntry, options: WriteOptions): Promise<WriteResult> {
    const { clock } = this.#ports
    const startMs = clock.monotonicMs()
    const goesOn = (error: CacheError): boolean => clock.monotonicMs() - startMs < retryForMs(error)
    const attempt = (): Promise<WriteResult> => this.#tryWrite(region, entry, options)
    return retrying(this.#ports, { ...BACKOFF, goesOn }, options.signal, attempt)
  }

  async #tryWrite(
    region: string,
    entry: RestoredEntry,
    { mode, dryRun }: WriteOptions,
  ): Promise<WriteResult> {
    const client = await this.#client(region)
    const key = Buffer.from(entry.key.buffer, entry.key.byteOffset, entry.key.length).toString('utf8')
    if (dryRun) return this.#predictResult(client, key, entry, mode)
    if (mode === 'overwrite') {
      const setOptions = this.#optionsForSet(region, entry)
      if (setOptions === undefined) return 'expired'
      await client.set(key, rawValueOf(entry), setOptions as SetOptions & { when?: never })
      return 'written'
    }
    let when: 'absent' | { readonly version: Version } = 'absent'
    for (let tries = 0; tries < CONDITIONAL_WRITES_MAX; tries++) {
      const setOptions = this.#optionsForSet(region, entry)
      if (setOptions === undefined) return 'expired'
      const result: SetResult<RawValue> = await client.set(key, rawValueOf(entry), { ...setOptions, when })
      if (result.ok) return 'written'
      const current: Entry<RawValue> | undefined = result.current
      if (current === undefined) {
        when = 'absent'
      } else {
        if (mode === 'absent' || current.createdAt >= entry.createdAtMs) return 'kept'
        when = { version: current.version }
      }
    }
    throw new CacheError(
      'UNAVAILABLE',
      `${key} could not be restored because other clients keep changing it`,
      { key },
    )
  }

  async #predictResult(
    client: CacheClient<RawValue>,
    key: string,
    { createdAtMs }: RestoredEntry,
    mode: RestoreMode,
  ): Promise<WriteResult> {
    if (mode === 'overwrite') return 'written'
    const readOptions = { read: 'primary' } as const
    if (mode === 'absent') return (await client.has(key, readOptions)) ? 'kept' : 'written'
    const current = await client.getEntry(key, readOptions)
    return current !== undefined && current.createdAt >= createdAtMs ? 'kept' : 'written'
  }

  /** Returns the options with which the entry is written, or undefined if it has expired. */
  #optionsForSet(
    region: string,
    { expiresAtMs, ttlMs: ownTtlMs, graceMs, tags, roles }: RestoredEntry,
  ): Pick<SetOptions, 'ttl' | 'grace' | 'tags' | 'accessControl' | 'durability'> | undefined {
    const leftMs = expiresAtMs === 0 ? 0 : Math.floor(expiresAtMs - this.#ports.clock.wallMs())
    if (expiresAtMs !== 0 && leftMs < 1) return undefined
    // An entry that is already in its grace period gets a time to live of 1 ms, so that it is stale again at once.
    const ttlMs = Math.max(1, leftMs - graceMs)
    const grace = expiresAtMs === 0 ? graceMs : leftMs - ttlMs
    const record = this.regions().find(({ name }) => name === region)
    return {
      ttl: expiresAtMs === 0 ? 'never' : ttlMs,
      durability: record?.durability === 'all' ? 'all' : 'quorum',
      ...(expiresAtMs === 0 ? {} : { [OWN_TTL]: ownTtlMs }),
      ...(grace > 0 ? { grace } : {}),
      ...(tags.length === 0 ? {} : { tags }),
      ...(roles.length === 0 ? {} : { accessControl: { roles } }),
    }
  }

  #client(region: string): Promise<CacheClient<RawValue>> {
    let client = this.#clients.get(region)
    if (client === undefined) {
      client = this.#ports.client(region)
      this.#clients.set(region, client)
      client.catch(() => this.#clients.delete(region))
    }
    return client
  }
}

function rawValueOf({ codec, value }: RestoredEntry): RawValue {
  return new RawValue(codec, value)
}

/** How long to keep retrying after this error. */
function retryForMs(error: CacheError): number {
  // The client may not have received the new region yet.
  if (error.code === 'UNKNOWN_REGION') return UNKNOWN_REGION_RETRY_MS
  return isOutage(error) ? RETRY_FOR_MS : 0
}
