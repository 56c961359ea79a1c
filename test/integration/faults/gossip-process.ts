/** A child process that runs only the gossip protocol, over gRPC. Tests kill and suspend this process. */

import { readSync } from 'node:fs'
import { GrpcDialer } from '../../../src/adapters/grpc/client/dialer.ts'
import { GrpcServer } from '../../../src/adapters/grpc/server/server.ts'
import { systemClock } from '../../../src/adapters/system/clock.ts'
import { systemRandom } from '../../../src/adapters/system/random.ts'
import { systemScheduler } from '../../../src/adapters/system/scheduler.ts'
import { silentLog } from '../../../src/kernel/log.ts'
import { randomHex } from '../../../src/kernel/random.ts'
import { Gossip } from '../../../src/membership/gossip.ts'
import { acceptGossip } from '../../support/clusters/gossip-acceptor.ts'

const [nodeId = '', ...addresses] = process.argv.slice(2)
const peers = addresses.map((address, i) => ({ nodeId: `n${i + 1}`, address }))
const address = peers.find((peer) => peer.nodeId === nodeId)?.address ?? ''

class WatchedGossip extends Gossip {
  override up(...[link, ...rest]: Parameters<Gossip['up']>): void {
    super.up(link, ...rest)
    process.send?.({ of: link.nodeId, verdict: 'linked' })
  }
}

const gossip = new WatchedGossip(
  {
    clusterName: 'test',
    nodeId,
    incarnation: randomHex(systemRandom, 16),
    address,
    diskId: () => '',
    clusterId: () => '',
  },
  peers,
  {
    clock: systemClock,
    scheduler: systemScheduler,
    random: systemRandom,
    log: silentLog,
    dialer: new GrpcDialer(),
  },
  {
    changed: ({ nodeId: of, verdict, proven }) => process.send?.({ of, verdict, proven }),
    topologyDiffers: () => {},
    declaredDead: () => process.send?.({ of: nodeId, verdict: 'declared-dead', proven: true }),
  },
)
process.on('message', () => {
  // Block the whole process until a byte arrives on its standard input.
  readSync(0, Buffer.alloc(1))
})
process.on('disconnect', () => process.exit())
await GrpcServer.listen(address, {
  accept: (_service, stream) => acceptGossip(gossip, stream),
  streamsMax: { cache: 1, cluster: 100 },
})
gossip.start()
