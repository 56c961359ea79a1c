/**
 * A Redis proxy that runs on the virtual time of a test cluster. Redis database 0 maps to the region `default`, and
 * database 1 maps to no region.
 */

import { Duplex } from 'node:stream'
import { openClient } from '../../../src/client/cache-client.ts'
import { resolveSettings } from '../../../src/client/options/client-options.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import { SeededRandom } from '../../../src/kernel/random.ts'
import { CLIENT_OPTIONS } from '../../../src/proxy/cluster.ts'
import { DecodedHashes } from '../../../src/proxy/data/decoded-hashes.ts'
import { ProxyCodec } from '../../../src/proxy/data/values.ts'
import { Interpreter } from '../../../src/proxy/lua/interpreter.ts'
import { regionsOf } from '../../../src/proxy/options.ts'
import { ProxyCore, type ProxyPorts } from '../../../src/proxy/server/proxy-core.ts'
import type { TestCluster } from '../../../src/testing/test-cluster.ts'
import { RespClient } from './resp-client.ts'

export interface SimulatedProxy {
  readonly core: ProxyCore
  readonly warnings: string[]
  openClient(): ReturnType<ProxyPorts['connect']>
  /** @param isReading false for a client that reads no replies */
  connect(isReading?: boolean): RespClient
}

export async function simulatedProxy(
  cluster: TestCluster,
  name = 'proxy',
  { isLazy, ...more }: Partial<ProxyPorts> & { readonly isLazy?: true } = {},
): Promise<SimulatedProxy> {
  const host = cluster.clientHost(name)
  const machine = { clock: host, scheduler: host, random: new SeededRandom(cluster.random.uint32()) }
  const settings = resolveSettings({
    ...CLIENT_OPTIONS,
    timeout: '5s',
    nodes: cluster.nodes.map(({ address }) => address),
  })
  const warnings: string[] = []
  const hashes = new DecodedHashes()
  const connect = (): ReturnType<ProxyPorts['connect']> =>
    openClient(
      { ...machine, dialer: cluster.network.dialer(host), newCodec: (form) => new ProxyCodec(form, hashes) },
      settings,
    )
  const core = new ProxyCore({
    ...machine,
    regions: regionsOf({ 0: 'default' }),
    passwords: 'cluster',
    connect,
    createRegion: () => Promise.reject(new CacheError('PERMISSION_DENIED', 'it needs the permission admin')),
    loadLua: Interpreter.load,
    warn: (message) => warnings.push(message),
    ...more,
  })
  await core.loadLua()
  if (!isLazy) await cluster.run(core.contact())
  const end = (other: () => Duplex, isRead: boolean): Duplex =>
    new Duplex({
      decodeStrings: false,
      read() {},
      write(text: string, _encoding, done) {
        if (!isRead) return
        host.nextTurn(() => other().push(text, 'latin1'))
        done()
      },
      destroy(error, done) {
        host.nextTurn(() => other().destroy())
        done(error)
      },
    })
  return {
    core,
    warnings,
    openClient: connect,
    connect(isReading = true) {
      const near: Duplex = end(() => far, true)
      const far: Duplex = end(() => near, isReading)
      core.accept(far, 'application:1')
      return new RespClient(near)
    },
  }
}
