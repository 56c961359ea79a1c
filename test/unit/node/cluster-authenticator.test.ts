/** Tests a node that has no authenticator of its own, and asks other nodes to authenticate its callers. */

import { describe, expect, it } from 'vitest'
import { NodeCalls } from '../../../src/control/node-calls.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import {
  ClusterAuthenticator,
  IDENTIFY_TOPIC,
  identifyForOthers,
} from '../../../src/node/security/cluster-authenticator.ts'
import type { Authenticator } from '../../../src/security/authenticator.ts'
import { ANYONE, type Identity } from '../../../src/security/identity.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'
import type { Topology } from '../../../src/topology/topology.ts'

const REMOTE = { address: '10.0.0.1:5000' }
const ADA: Identity = { name: 'ada', roles: ['shop'], proof: 'token', credential: 'one' }

/** An authenticator that accepts only the token `right`. */
const guarded: Authenticator = {
  identify: (_remote, token) => {
    if (token === 'right') return ADA
    throw new CacheError('UNAUTHENTICATED', 'who is that?')
  },
}

interface Given {
  /**
   * The authenticator of each other node. A node with `undefined` requires no credentials, and a `silent` node does not
   * answer.
   */
  readonly others: readonly (Authenticator | undefined | 'silent')[]
  readonly hasKey?: boolean
}

function authenticatorAmong({ others, hasKey = true }: Given) {
  const asked: string[] = []
  const state = { nowMs: 0 }
  const nodes = ['self', ...others.map((_, i) => `node${i}`)].map((nodeId) => ({ nodeId, state: 'active' }))
  const topology = { nodes, security: hasKey ? { callerKey: 'key' } : undefined } as unknown as Topology
  const authenticator = new ClusterAuthenticator({
    clock: { monotonicMs: () => state.nowMs, wallMs: () => state.nowMs },
    own: undefined,
    nodeId: 'self',
    topology: () => topology,
    call: async (nodeId, topic, request, options) => {
      asked.push(nodeId)
      const other = others[Number(nodeId.slice(4))]
      if (other === 'silent') throw new CacheError('TIMEOUT', 'no answer')
      const calls = new NodeCalls(nodeId, { scheduler: new VirtualTime(), linkTo: () => undefined })
      calls.serve(IDENTIFY_TOPIC, identifyForOthers(other))
      return calls.call(nodeId, topic, request, options)
    },
  })
  const codeOf = async (token: string): Promise<string> => {
    try {
      return (await authenticator.identify(REMOTE, token)).name
    } catch (error) {
      return (error as CacheError).code
    }
  }
  return { authenticator, asked, state, codeOf }
}

describe('a node that delegates authentication to other nodes', () => {
  it('accepts only callers that another node has authenticated', async () => {
    const { authenticator, codeOf } = authenticatorAmong({ others: [guarded] })
    expect(await authenticator.identify(REMOTE, 'right')).toEqual(ADA)
    expect(await codeOf('wrong')).toBe('UNAUTHENTICATED')
    expect(await codeOf('')).toBe('UNAUTHENTICATED')
    expect(authenticator.requiresAuthentication).toBe(true)
  })

  it('requires credentials if at least one other node requires them', async () => {
    const { codeOf } = authenticatorAmong({ others: [undefined, 'silent', guarded] })
    expect(await codeOf('')).toBe('UNAUTHENTICATED')
    expect(await codeOf('right')).toBe('ada')
  })

  it('refuses all callers while no other node answers', async () => {
    expect(await authenticatorAmong({ others: ['silent'] }).codeOf('')).toBe('UNAVAILABLE')
    expect(await authenticatorAmong({ others: [] }).codeOf('right')).toBe('UNAVAILABLE')
  })

  it('does not trust the answer of a node that also delegates authentication', async () => {
    const { authenticator } = authenticatorAmong({ others: [] })
    expect(await authenticatorAmong({ others: [authenticator] }).codeOf('')).toBe('UNAVAILABLE')
  })

  it('accepts everyone without asking other nodes if the cluster never required credentials', async () => {
    const { authenticator, asked, codeOf } = authenticatorAmong({ others: [undefined], hasKey: false })
    expect(await codeOf('')).toBe(ANYONE.name)
    expect(asked).toEqual([])
    expect(authenticator.requiresAuthentication).toBe(false)
  })

  it('caches the authentication result of a token for ten seconds', async () => {
    const { asked, codeOf, state } = authenticatorAmong({ others: [undefined, guarded] })
    expect(await Promise.all([codeOf('right'), codeOf('right')])).toEqual(['ada', 'ada'])
    expect(await codeOf('right')).toBe('ada')
    expect(asked).toEqual(['node0', 'node1'])
    state.nowMs = 10_000
    expect(await codeOf('right')).toBe('ada')
    // The node that answered last time is asked first.
    expect(asked).toEqual(['node0', 'node1', 'node1'])
  })

  it.each(['node', 'process'] as const)('refuses an identity with the proof %s', async (proof) => {
    const generous = { identify: () => ({ ...ADA, proof }) }
    expect(await authenticatorAmong({ others: [generous] }).codeOf('right')).toBe('UNAVAILABLE')
  })

  it('refuses a reply with a malformed identity', async () => {
    const strange = { identify: () => ({ name: 'ada', roles: 'admin' }) as unknown as Identity }
    expect(await authenticatorAmong({ others: [strange] }).codeOf('right')).toBe('UNAVAILABLE')
  })
})
