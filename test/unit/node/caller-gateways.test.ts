/** Tests the internal clients through which a node executes unary gRPC calls on behalf of each caller. */

import { describe, expect, it } from 'vitest'
import { CallerGateways } from '../../../src/node/gateway/caller-gateways.ts'
import type { GatewayClient } from '../../../src/node/gateway/gateway-client.ts'
import { Callers } from '../../../src/security/callers.ts'
import type { Identity } from '../../../src/security/identity.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'
import { makeTopology } from '../../support/clusters/topologies.ts'

const CONTEXT = { timeoutMs: undefined, signal: new AbortController().signal }

function caller(name: string, ...roles: string[]): Identity {
  return { name, roles, proof: 'token', credential: `of ${name}`, expiresAtMs: 1 }
}

function bench(): { gateways: CallerGateways; opened: Identity[]; closed: string[]; answer: () => void } {
  const time = new VirtualTime()
  const callers = new Callers({ clock: time, scheduler: time })
  callers.adopted(makeTopology({ nodes: 1 }))
  const [opened, closed]: [Identity[], string[]] = [[], []]
  let answer = (): void => {}
  const held = new Promise<boolean>((resolve) => {
    answer = () => resolve(true)
  })
  const open = (identity: Identity): GatewayClient => {
    opened.push(identity)
    const region = async (name: string) => ({ has: async () => (name === 'slow' ? held : true) })
    const close = async (): Promise<void> => void closed.push(identity.name)
    return { region, close } as unknown as GatewayClient
  }
  return { gateways: new CallerGateways({ callers, open, valueBytesMax: 1024 }), opened, closed, answer }
}

function has(gateways: CallerGateways, identity: Identity, region = ''): Promise<object> {
  return gateways.call('has', { region, key: 'k', read: 'READ_DEFAULT' }, CONTEXT, identity)
}

describe('the internal clients that execute unary gRPC calls', () => {
  it('callers share a client only if they have the same name, roles and kind of authentication', async () => {
    const { gateways, opened } = bench()
    const anybody: Identity = { name: 'a', roles: ['x', 'y'], proof: 'open' }
    for (const one of [
      caller('a', 'x', 'y'),
      caller('a', 'y', 'x'),
      caller('a', 'x'),
      caller('b', 'x', 'y'),
      anybody,
    ])
      expect(await has(gateways, one)).toEqual({ found: true })
    expect(opened.length).toBe(4)
  })

  it('a node closes only idle clients to stay within its limit of 64', async () => {
    const { gateways, closed, answer } = bench()
    const slow = has(gateways, caller('slow'), 'slow')
    for (let i = 0; i < 500; i++) await has(gateways, caller(`c${i}`))
    expect(gateways.size).toBe(64)
    expect(closed).not.toContain('slow')
    answer()
    expect(await slow).toEqual({ found: true })
    await gateways.close()
    expect(closed.length).toBe(501)
  })

  it('a call fails with NOT_READY if the node does not get its first topology in time', async () => {
    const time = new VirtualTime()
    const callers = new Callers({ clock: time, scheduler: time })
    const open = (): never => {
      throw new Error('too early')
    }
    const early = has(new CallerGateways({ callers, open, valueBytesMax: 1 }), caller('a'))
    const refused = expect(early).rejects.toMatchObject({ code: 'NOT_READY' })
    await time.advance(1100)
    await refused
  })
})
