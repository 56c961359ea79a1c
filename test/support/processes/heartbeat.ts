import { MESSAGE_FORMAT, SECTION, SITE_MESSAGE } from '../../../src/wire/site-changes.ts'
import { encode } from '../../../src/wire/site-requests.ts'

/**
 * Builds the heartbeat message that an idle site with 1,024 partitions sends to other sites. The message reports a
 * separate log position for each partition.
 */
export function heartbeat(asOfMs: number, firstSequence = 0): Uint8Array {
  const sections = Array.from({ length: 1025 }, (_, stream) => {
    const at = {
      epoch: 1,
      sequence: stream === 0 ? firstSequence : Math.imul(stream ** 2, 0x9e37_79b1) >>> 12,
    }
    return encode(SECTION, { stream, from: at, to: at, asOfMs, changes: [] })
  })
  return encode(SITE_MESSAGE, {
    format: MESSAGE_FORMAT,
    region: 'default',
    origin: { site: 1, clusterId: 'eu', regionId: 0, partitionCount: 1024 },
    newestSite: 2,
    id: 0,
    part: 0,
    parts: 1,
    bytes: Buffer.concat(sections),
  })
}
