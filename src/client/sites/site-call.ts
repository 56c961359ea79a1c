/**
 * The operations that replicate a region between sites, which are separate clusters (wire/site-requests.ts). They need
 * no operation id, because each is safe to repeat.
 */

import type { ByteReader } from '../../kernel/bytes.ts'
import { isLinked, isSender } from '../../topology/sites.ts'
import type { Topology } from '../../topology/topology.ts'
import type { Opcode } from '../../wire/operations.ts'
import type { CallDescription } from '../calls/described-call.ts'
import type { Link } from '../calls/pending.ts'
import type { RegionCalls } from '../calls/region-calls.ts'
import type { RegionHandle } from '../calls/target.ts'

export interface SiteOperation<T> {
  readonly opcode: Opcode
  /**
   * Where the operation goes. A string is a key, and selects the key's primary. A number identifies one of the streams
   * in which changes travel to other sites, and selects the primary of that stream's partition. A link selects its
   * node.
   */
  readonly at: number | string | Link
  /** Encodes the request. It is called again for each attempt, because the topology may have changed. */
  request(topology: Topology, partition: number, link: Link): Uint8Array
  /** Decodes the node's answer. */
  answer(r: ByteReader): T
}

/** Whether this site sends the region's changes to other sites. */
export function sendsToOtherSites({ core, region }: RegionCalls): boolean {
  const { sites } = region.record(core.router.topology)
  return isLinked(sites) && isSender(sites, sites.site)
}

export function describeSiteOperation<T>(
  region: RegionHandle,
  { opcode, at, request, answer }: SiteOperation<T>,
): CallDescription<T> {
  return {
    operation: 'synchronize',
    opcode,
    link: typeof at === 'object' ? at : undefined,
    region,
    at(target) {
      if (typeof at === 'string') return target.setKey(region, at)
      const { firstPartition, partitionCount } = region.group(target.topology)
      target.setPartition(region, firstPartition + (typeof at === 'number' ? at % partitionCount : 0))
    },
    write: (w, { topology, partition }, link) => w.blob(request(topology, partition, link)),
    read: (r) => answer(r),
  }
}
