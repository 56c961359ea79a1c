import { describe, expect, it } from 'vitest'
import { ByteReader } from '../../../src/kernel/bytes.ts'
import { SeededRandom } from '../../../src/kernel/random.ts'
import { type OpeningProof, PeerAccess } from '../../../src/membership/peer-access.ts'
import { FRAME_HEADROOM, PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN } from '../../../src/wire/frames.ts'
import {
  decodePeerWelcome,
  encodePeerHello,
  encodePeerWelcome,
  type PeerHello,
} from '../../../src/wire/peers/peer-frames.ts'
import { codeOf } from '../../support/clients/failures.ts'

const OLD = 'the secret that is on its way out'
const NEW = 'the secret that takes its place now'
const random = new SeededRandom(5)

const HELLO: PeerHello = {
  versionMin: PROTOCOL_VERSION_MIN,
  versionMax: PROTOCOL_VERSION_MAX,
  clusterName: 'test',
  clusterId: '',
  nodeId: 'a',
  incarnation: 'a'.repeat(16),
  diskId: '',
  address: 'a:1',
  targetNodeId: 'b',
  targetIncarnation: '',
  streamNumber: 1,
  lane: 'control',
}
const WELCOME = { version: 1, nodeId: 'b', incarnation: 'b'.repeat(16), diskId: '', clusterId: '', epoch: 0 }

function frameBody(message: Uint8Array): Uint8Array {
  return message.slice(FRAME_HEADROOM)
}

function greet(access: PeerAccess): { proof: OpeningProof; hello: Uint8Array } {
  const proof = access.opening(random) as OpeningProof
  const message = encodePeerHello({ ...HELLO, nonce: proof.nonce })
  proof.recordHello(message)
  return { proof, hello: frameBody(message) }
}

function checkWelcome(proof: OpeningProof, body: Uint8Array): void {
  const r = new ByteReader(body, 1)
  decodePeerWelcome(r)
  proof.check(body, r)
}

/**
 * Runs the whole handshake between `a` and `b`.
 * @returns the side that refused, or undefined if the handshake succeeded
 */
function runHandshake(a: PeerAccess, b: PeerAccess): 'opening' | 'accepting' | undefined {
  const { proof, hello } = greet(a)
  const accepting = b.accepting(hello, random)
  const answer = frameBody(proof.answer(frameBody(accepting.challenge)))
  let welcome: Uint8Array
  try {
    welcome = frameBody(encodePeerWelcome(WELCOME, accepting.check(answer)))
  } catch {
    return 'accepting'
  }
  try {
    checkWelcome(proof, welcome)
  } catch {
    return 'opening'
  }
  return undefined
}

describe('authentication with the cluster secret', () => {
  it('two nodes accept each other if they share a secret, even during a rotation', () => {
    const [before, during, after] = [[OLD], [NEW, OLD], [NEW]].map((secrets) => new PeerAccess({ secrets }))
    const all = [before, during, after] as [PeerAccess, PeerAccess, PeerAccess]
    const refusals = all.map((a) => all.map((b) => runHandshake(a, b)))
    expect(refusals).toEqual([
      [undefined, undefined, 'accepting'],
      [undefined, undefined, undefined],
      ['accepting', undefined, undefined],
    ])
  })

  it('a node refuses a replayed handshake', () => {
    const access = new PeerAccess({ secrets: [OLD] })
    const { proof, hello } = greet(access)
    const first = access.accepting(hello, random)
    const answer = frameBody(proof.answer(frameBody(first.challenge)))
    const welcome = frameBody(encodePeerWelcome(WELCOME, first.check(answer)))
    expect(codeOf(() => access.accepting(hello, random).check(answer))).toBe('UNAUTHENTICATED')
    const next = greet(access).proof
    next.answer(frameBody(first.challenge))
    expect(codeOf(() => checkWelcome(next, welcome))).toBe('UNAUTHENTICATED')
  })

  it('a node refuses a proof that was computed for different handshake fields', () => {
    const access = new PeerAccess({ secrets: [OLD] })
    for (const changed of [{}, { nodeId: 'c' }, { lane: 'gossip' as const }, { streamNumber: 2 }]) {
      const { proof } = greet(access)
      const sent = frameBody(encodePeerHello({ ...HELLO, ...changed, nonce: proof.nonce }))
      const accepting = access.accepting(sent, random)
      const answer = frameBody(proof.answer(frameBody(accepting.challenge)))
      const isSame = Object.keys(changed).length === 0
      expect(codeOf(() => accepting.check(answer))).toBe(isSame ? 'ok' : 'UNAUTHENTICATED')
    }
    const { proof, hello } = greet(access)
    const accepting = access.accepting(hello, random)
    const prove = accepting.check(frameBody(proof.answer(frameBody(accepting.challenge))))
    const welcome = frameBody(encodePeerWelcome(WELCOME, prove))
    expect(codeOf(() => checkWelcome(proof, welcome))).toBe('ok')
    // Changes the node id in the welcome frame.
    const forged = welcome.map((byte) => (byte === 'b'.charCodeAt(0) ? byte + 1 : byte))
    expect(codeOf(() => checkWelcome(proof, forged))).toBe('UNAUTHENTICATED')
  })

  it('a node refuses its own proof if the peer echoes it back', () => {
    const access = new PeerAccess({ secrets: [OLD] })
    const { proof, hello } = greet(access)
    const challenge = frameBody(access.accepting(hello, random).challenge)
    const answer = frameBody(proof.answer(challenge))
    // Sends the opening side's proof back as if it were the accepting side's proof.
    const echoed = frameBody(encodePeerWelcome(WELCOME, () => answer.subarray(3)))
    expect(codeOf(() => checkWelcome(proof, echoed))).toBe('UNAUTHENTICATED')
    expect(codeOf(() => proof.answer(challenge))).toBe('PROTOCOL_ERROR')
  })

  it('a node accepts a peer without a proof only if the secret is optional', () => {
    const welcome = frameBody(encodePeerWelcome(WELCOME))
    const check = (isOptional: boolean): string =>
      codeOf(() => checkWelcome(greet(new PeerAccess({ secrets: [OLD], isOptional })).proof, welcome))
    expect([check(true), check(false)]).toEqual(['ok', 'UNAUTHENTICATED'])
    expect(new PeerAccess().opening(random)).toBeUndefined()
  })

  it('serializing the handshake state to JSON does not reveal the secret', () => {
    const access = new PeerAccess({ secrets: [OLD] })
    const { proof } = greet(access)
    expect(JSON.stringify([access, proof])).not.toContain('secret that')
  })
})
