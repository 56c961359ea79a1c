/**
 * A moment before values are read from their source, for callers that learn the keys only afterwards, and so cannot
 * take fill leases. A value that is stored with its read point undoes neither of these later changes (R186):
 *
 * - An invalidation of one of its tags, by any client. The read point has the highest invalidation stamp of each
 *   primary, and the primary refuses a value whose tag has a higher one.
 * - A write, delete, clear or invalidation by pattern of this client, which the read point notes itself.
 */

import { CacheError } from '../../kernel/errors.ts'
import { Opcode, READ_AT_VERSION } from '../../wire/operations.ts'
import type { Link } from '../calls/pending.ts'
import type { RegionCalls } from '../calls/region-calls.ts'
import type { CallOptions } from '../options/client-options.ts'
import { LaterChanges } from '../order/later-changes.ts'
import { search } from '../searches/search.ts'
import { InvalidationStamps } from '../tags/given-stamps.ts'

export class ReadPoint {
  readonly #calls: RegionCalls
  readonly #changes = new LaterChanges()
  #stamps: InvalidationStamps | undefined

  /** Begins to note the changes of this client. The caller must call `end`. */
  constructor(calls: RegionCalls) {
    this.#calls = calls
    calls.core.order.of(calls.region).laterChanges.push(this.#changes)
  }

  /** Asks the primaries for their stamps. Read the values only after that has succeeded. */
  async fetchStamps(options: CallOptions): Promise<void> {
    await this.#calls.locate('mset', options)
    const stamps = new InvalidationStamps()
    const operation = {
      method: 'mset',
      opcode: Opcode.stamps,
      flags: 0,
      rest: new Uint8Array(0),
      checkLink: requireReadAt,
      onStamp: stamps.add,
    } as const
    if ((await search(this.#calls, operation, options)) !== undefined) this.#stamps = stamps
  }

  /** Returns the stamp to send with a value, or undefined if a node of the cluster is too old for it. */
  stampFor(partition: number, link: Link): number | undefined {
    return this.#stamps !== undefined && knowsReadAt(link) ? this.#stamps.of(partition)?.lowest : undefined
  }

  /**
   * Whether this client has changed the key since. Submit the value without a pause, so that later changes follow it.
   * @throws CacheError OVERLOADED
   */
  isOutdated(key: string): boolean {
    const { core, region } = this.#calls
    return this.#changes.has(region, key) || core.order.isReserved(region, key)
  }

  end(): void {
    const { laterChanges } = this.#calls.core.order.of(this.#calls.region)
    laterChanges.splice(laterChanges.indexOf(this.#changes), 1)
  }
}

/** @throws CacheError UNAVAILABLE while the node's protocol version is unknown, so that the request is retried */
function knowsReadAt({ protocolVersion, name: node }: Link): boolean {
  if (protocolVersion === 0) throw new CacheError('UNAVAILABLE', `${node} has not answered yet`, { node })
  return protocolVersion >= READ_AT_VERSION
}

function requireReadAt(link: Link): void {
  if (!knowsReadAt(link))
    throw new CacheError('UNSUPPORTED', `${link.name} cannot check rows against invalidations: upgrade it`)
}
