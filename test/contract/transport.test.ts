import { expect } from 'vitest'
import { GrpcDialer } from '../../src/adapters/grpc/client/dialer.ts'
import { GrpcServer } from '../../src/adapters/grpc/server/server.ts'
import { systemScheduler } from '../../src/adapters/system/scheduler.ts'
import type { CertificateFiles } from '../../src/adapters/tls/certificate-files.ts'
import { TlsConnector } from '../../src/adapters/tls/tls-connector.ts'
import type { TlsPortOptions } from '../../src/adapters/tls/tls-port.ts'
import { SeededRandom } from '../../src/kernel/random.ts'
import { SimulatedHost } from '../../src/testing/simulated-host.ts'
import { SimulatedNetwork } from '../../src/testing/simulated-network.ts'
import { VirtualTime } from '../../src/testing/virtual-time.ts'
import { LoopbackNetwork } from '../../src/wire/loopback.ts'
import { TestAuthority } from '../harness/certificates.ts'
import { until } from '../support/runner/patience.ts'
import { type TransportHarness, transportContract } from './transport.contract.ts'

for (const ends of ['direct', 'http2', 'only the dialler direct', 'only the node direct'] as const) {
  transportContract(`gRPC, ${ends}`, async () => overGrpc(undefined, undefined, ends))

  if (ends === 'only the node direct') continue
  transportContract(`gRPC with TLS, ${ends}`, async () => {
    const { certificates, trusted } = await localCertificates()
    return overGrpc({ certificates, mode: 'required', clients: 'optional' }, new TlsConnector(trusted), ends)
  })
}

transportContract('gRPC without TLS, where it is optional', async () => {
  const { certificates } = await localCertificates()
  return overGrpc({ certificates, mode: 'optional', clients: 'optional' })
})

transportContract('gRPC that tries TLS with a node that does not speak it', async () => {
  const { trusted } = await localCertificates()
  return overGrpc(undefined, new TlsConnector(trusted, { fallsBack: true }))
})

transportContract('in process', async (): Promise<TransportHarness> => {
  const network = new LoopbackNetwork(systemScheduler)
  const dialer = network.dialer()
  return {
    address: 'node:1',
    deadAddress: 'node:2',
    dialer,
    holdsSenderBack: true,
    listen: async (accept) => network.listen('node:1', accept),
    until: (condition) => until(condition, 1),
    quiet: () => pause(2),
    close: async () => dialer.close(),
  }
})

transportContract('simulated', async (): Promise<TransportHarness> => {
  const time = new VirtualTime()
  const network = new SimulatedNetwork(time, new SeededRandom(1))
  const far = new SimulatedHost('far', time)
  const near = new SimulatedHost('near', time)
  return {
    address: 'far:1',
    deadAddress: 'far:2',
    dialer: network.dialer(near),
    holdsSenderBack: false,
    listen: async (accept) => network.listen('far:1', far, accept),
    until: async (condition) => {
      for (let i = 0; i < 2000 && !condition(); i++) await time.advance(5)
      if (!condition()) throw new Error(`does not hold within 10 s of virtual time: ${condition}`)
    },
    quiet: () => time.advance(500),
    close: async () => {},
  }
})

/**
 * Returns a harness for the gRPC transport. `ends` says which ends offer ringcache's own HTTP/2 framing (the direct
 * path) instead of node:http2. Closing the harness fails the test if any stream used the wrong implementation.
 */
function overGrpc(tls?: TlsPortOptions, connector?: TlsConnector, ends = 'direct'): TransportHarness {
  const dialer = new GrpcDialer(connector, ends === 'direct' || ends === 'only the dialler direct')
  const paths = new Set<string | undefined>([ends === 'direct' ? 'direct' : 'http2'])
  let server: GrpcServer | undefined
  return {
    address: '127.0.0.1:7550',
    deadAddress: '127.0.0.1:7551',
    dialer,
    holdsSenderBack: true,
    listen: async (accept) => {
      server = await GrpcServer.listen('127.0.0.1:7550', {
        accept: (service, stream, remote) => {
          paths.add(remote.path)
          return accept(service, stream, remote)
        },
        isDirect: ends === 'direct' || ends === 'only the node direct',
        streamsMax: { cache: 100, cluster: 100 },
        ...(tls && { tls }),
      })
    },
    until: (condition) => until(condition, 1),
    quiet: () => pause(40),
    close: async () => {
      dialer.close()
      await server?.close(0)
      expect([...paths]).toHaveLength(1)
    },
  }
}

async function localCertificates(): Promise<{ certificates: CertificateFiles; trusted: CertificateFiles }> {
  const authority = await TestAuthority.create()
  return { certificates: await authority.files(await authority.node()), trusted: await authority.files() }
}

function pause(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms))
}
