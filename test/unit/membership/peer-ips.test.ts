import { describe, expect, it } from 'vitest'
import { PeerIps } from '../../../src/membership/peer-ips.ts'
import type { PeerHello } from '../../../src/wire/peers/peer-frames.ts'

const ADDRESS = 'cache-1.cache:7401'

function open() {
  const clock = { nowMs: 0, monotonicMs: () => clock.nowMs }
  const ips = new PeerIps(clock)
  const greet = (from: string, ipAddresses?: string[], incarnation = 'first') =>
    ips.learn({ address: ADDRESS, incarnation, ipAddresses } as PeerHello, from)
  return { clock, ips, greet }
}

describe('the IP addresses of peers', () => {
  it.for([
    ['10.0.0.7:50000', ['10.0.0.7'], '10.0.0.7'],
    ['::ffff:10.0.0.7:50000', ['10.0.0.7'], '10.0.0.7'],
    ['fd00::7:50000', ['10.0.0.7', 'fd00::7'], 'fd00::7'],
    ['127.0.0.6:50000', ['10.0.0.7'], undefined],
    ['10.0.0.7:50000', undefined, undefined],
  ] as const)('are used only if both ends see the same one: from %s, stated %j', ([from, stated, used]) => {
    const { ips, greet } = open()
    greet(from, stated && [...stated])
    expect(ips.of(ADDRESS)?.ip).toBe(used)
  })

  it('are forgotten after a minute', () => {
    const { clock, ips, greet } = open()
    greet('10.0.0.7:1', ['10.0.0.7'])
    clock.nowMs = 60_000
    expect(ips.of(ADDRESS)).toBeUndefined()
  })

  it('stay unused after a failure, until a new process of the peer connects', () => {
    const { ips, greet } = open()
    greet('10.0.0.7:1', ['10.0.0.7'])
    Object.assign(ips.of(ADDRESS) ?? {}, { state: 'failed' })
    greet('10.0.0.7:2', ['10.0.0.7'])
    expect(ips.of(ADDRESS)).toBeUndefined()
    greet('10.0.0.8:1', ['10.0.0.8'], 'second')
    expect(ips.of(ADDRESS)?.ip).toBe('10.0.0.8')
  })
})
