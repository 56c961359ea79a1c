/** Creates clients that reach only one node, in a process whose other clients reach them all. */

import { GrpcDialer } from '../../src/adapters/grpc/client/dialer.ts'
import { keysFrom } from '../../src/adapters/keys/key-places.ts'
import { systemClock } from '../../src/adapters/system/clock.ts'
import { systemRandom } from '../../src/adapters/system/random.ts'
import { systemScheduler } from '../../src/adapters/system/scheduler.ts'
import { CertificateFiles } from '../../src/adapters/tls/certificate-files.ts'
import { TlsConnector } from '../../src/adapters/tls/tls-connector.ts'
import type { Cache } from '../../src/client/cache.ts'
import { openClient } from '../../src/client/cache-client.ts'
import { type ConnectOptions, resolveSettings } from '../../src/client/options/client-options.ts'
import { resolveTls } from '../../src/client/options/tls-options.ts'
import type { Dialer } from '../../src/wire/transport.ts'

/** @param elsewhere the address at which the connections to all other nodes end up */
export function connectOnlyTo(
  address: string,
  elsewhere: string,
): <V>(options: ConnectOptions) => Promise<Cache<V>> {
  return async (options) => {
    const sources = resolveTls(options.tls, {})
    const network = new GrpcDialer(sources && new TlsConnector(await CertificateFiles.open(sources)))
    const dialer: Dialer = {
      hasTunnels: true,
      open: (to, dial, handler) => network.open(to === address || dial.relay ? to : elsewhere, dial, handler),
      close: () => network.close(),
    }
    const ports = { clock: systemClock, scheduler: systemScheduler, random: systemRandom, dialer, keysFrom }
    return openClient(ports, resolveSettings({ ...options, nodes: [address] }))
  }
}
