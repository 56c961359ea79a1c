/** Runs a client and an embedded node in one process on virtual time, like `connect({ embedded: true })`. */

import { type CacheClient, openClient } from '../../../src/client/cache-client.ts'
import { decompress } from '../../../src/client/codecs/compression.ts'
import { type ConnectOptions, resolveSettings } from '../../../src/client/options/client-options.ts'
import { type BootstrapRegion, DEFAULT_REGION, SINGLE_NODE } from '../../../src/control/node-options.ts'
import { ByteReader } from '../../../src/kernel/bytes.ts'
import { silentLog } from '../../../src/kernel/log.ts'
import { SeededRandom } from '../../../src/kernel/random.ts'
import { NodeCore } from '../../../src/node/node-core.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'
import type { LocalNode } from '../../../src/wire/local-node.ts'
import { LoopbackNetwork } from '../../../src/wire/loopback.ts'

const ADDRESS = 'embedded:0'

/** Forwards reads to a local node, and counts the reads that the node answers directly. */
export class CountingNode implements LocalNode {
  answered = 0
  readonly #node: LocalNode

  constructor(node: LocalNode) {
    this.#node = node
  }

  read(...args: Parameters<LocalNode['read']>): ReturnType<LocalNode['read']> {
    const result = this.#node.read(...args)
    if (result !== undefined) this.answered++
    return result
  }
}

export interface EmbeddedClient {
  readonly time: VirtualTime
  readonly core: NodeCore
  readonly node: CountingNode
  readonly cache: CacheClient
  /** Runs virtual time until the promise settles. */
  run<T>(promise: Promise<T>): Promise<T>
}

/**
 * @param isDirect whether the client reads from the node by direct function calls instead of sending frames
 * @param region the settings of the region `default`
 */
export async function openEmbedded(
  options: ConnectOptions = {},
  isDirect = true,
  region: Partial<BootstrapRegion> = {},
): Promise<EmbeddedClient> {
  const time = new VirtualTime()
  const network = new LoopbackNetwork(time)
  const core = new NodeCore(
    {
      ...SINGLE_NODE,
      nodes: [{ nodeId: SINGLE_NODE.nodeId, address: ADDRESS, zone: '' }],
      regions: [
        { ...DEFAULT_REGION, ...region },
        { ...DEFAULT_REGION, name: 'other' },
      ],
    },
    {
      clock: time,
      scheduler: time,
      random: new SeededRandom(1),
      log: silentLog,
      dialer: network.dialer(),
      uncompress: (stored) => decompress(new ByteReader(stored), SINGLE_NODE.valueBytesMax),
    },
  )
  network.listen(ADDRESS, core.accept)
  core.start()
  const node = new CountingNode(core.local)
  const ports = {
    clock: time,
    scheduler: time,
    random: new SeededRandom(2),
    dialer: network.dialer(),
    ...(isDirect ? { localNode: node } : {}),
  }
  const cache = await time.until(
    openClient(ports, resolveSettings({ ...options, nodes: [ADDRESS] }), async () => core.close()),
  )
  return { time, core, node, cache, run: (promise) => time.until(promise) }
}
