/**
 * Authenticates the nodes of a cluster to each other by a shared secret (docs/internals/replication/streams.md, "Who
 * may take part").
 *
 * ```
 * opening node                              accepting node
 * PEER_HELLO with a nonce            →
 *                                    ←      PEER_CHALLENGE: another nonce
 * PEER_PROOF                         →      nothing else was looked at so far
 *                                    ←      PEER_WELCOME with a proof
 * ```
 *
 * A proof is an HMAC-SHA-256, keyed with the secret, over the handshake up to the proof itself, so it covers both
 * nonces and both identities. The HMAC input begins with the side that made the proof, so that a proof cannot be
 * reflected back to its author. The opening node proves itself first, so an attacker who merely reaches the port gets
 * no data for guessing secrets.
 *
 * During a rotation, a node accepts two secrets. The opening node sends a proof for each secret, and the accepting node
 * answers with a proof for the secret that both know.
 */

import { createHmac, createSecretKey, type KeyObject, timingSafeEqual } from 'node:crypto'
import type { ByteReader } from '../kernel/bytes.ts'
import { CacheError } from '../kernel/errors.ts'
import type { Random } from '../kernel/random.ts'
import { FRAME_HEADROOM } from '../wire/frames.ts'
import type { Prove } from '../wire/peers/peer-frames.ts'
import {
  decodePeerProof,
  encodePeerChallenge,
  encodePeerProof,
  PROOF_BYTES,
  readProof,
  SECRETS_MAX,
} from '../wire/peers/peer-proof.ts'

export interface PeerAccessOptions {
  /**
   * The current secret, optionally followed by the secret that it replaces. By default there is no secret, and nodes do
   * not authenticate.
   */
  readonly secrets?: readonly string[]
  /**
   * Whether to also accept nodes that do not authenticate. This is needed while a secret is being rolled out to a
   * running cluster. A node with a wrong secret is still refused.
   */
  readonly isOptional?: boolean
}

type Side = 'opening' | 'accepting'

export class PeerAccess {
  readonly isOptional: boolean
  readonly #keys: readonly KeyObject[]

  constructor({ secrets = [], isOptional = false }: PeerAccessOptions = {}) {
    this.isOptional = isOptional
    this.#keys = secrets.slice(0, SECRETS_MAX).map((secret) => createSecretKey(secret, 'utf8'))
  }

  get hasSecret(): boolean {
    return this.#keys.length > 0
  }

  /** Begins the handshake of a stream that this node opens. Returns undefined if no secret is configured. */
  opening(random: Random): OpeningProof | undefined {
    return this.hasSecret ? new OpeningProof(this.#keys, this.isOptional, drawNonce(random)) : undefined
  }

  /**
   * Begins the handshake of a stream that another node opened.
   * @param hello the body of its PEER_HELLO
   */
  accepting(hello: Uint8Array, random: Random): AcceptingProof {
    return new AcceptingProof(this.#keys, hello, drawNonce(random))
  }
}

export class OpeningProof {
  /** The nonce to send in PEER_HELLO. */
  readonly nonce: Uint8Array
  readonly #keys: readonly KeyObject[]
  readonly #isOptional: boolean
  #hello: Uint8Array = new Uint8Array(0)
  #challenge: Uint8Array | undefined

  constructor(keys: readonly KeyObject[], isOptional: boolean, nonce: Uint8Array) {
    this.#keys = keys
    this.#isOptional = isOptional
    this.nonce = nonce
  }

  /**
   * Remembers the encoded PEER_HELLO that this node sends, because it is an input to the HMACs with which both nodes
   * authenticate.
   */
  recordHello(message: Uint8Array): void {
    this.#hello = message.slice(FRAME_HEADROOM)
  }

  /**
   * Returns the PEER_PROOF frame that answers the challenge.
   * @throws CacheError PROTOCOL_ERROR for a second challenge, because each nonce may be used for only one proof
   */
  answer(challenge: Uint8Array): Uint8Array {
    if (this.#challenge !== undefined) throw new CacheError('PROTOCOL_ERROR', 'a second PEER_CHALLENGE')
    this.#challenge = challenge
    return encodePeerProof(this.#keys.map((key) => proof(key, 'opening', [this.#hello, challenge])))
  }

  /**
   * Checks the proof at the end of PEER_WELCOME.
   * @param r a reader that is positioned at the proof
   * @throws CacheError UNAUTHENTICATED
   */
  check(welcome: Uint8Array, r: ByteReader): void {
    if (this.#challenge === undefined) {
      if (this.#isOptional) return
      throw new CacheError('UNAUTHENTICATED', 'the other node requires no secret: set auth.secret there, too')
    }
    const parts = [this.#hello, this.#challenge, welcome.subarray(0, r.at)]
    const found = readProof(r)
    if (found === undefined || !this.#keys.some((key) => isSame(proof(key, 'accepting', parts), found)))
      throw new CacheError('UNAUTHENTICATED', 'the other node did not prove that it knows the cluster secret')
  }
}

export class AcceptingProof {
  readonly #keys: readonly KeyObject[]
  readonly #hello: Uint8Array
  /** The PEER_CHALLENGE frame to send to the opening node. */
  readonly challenge: Uint8Array
  readonly #challenge: Uint8Array

  constructor(keys: readonly KeyObject[], hello: Uint8Array, nonce: Uint8Array) {
    this.#keys = keys
    this.#hello = hello
    this.challenge = encodePeerChallenge(nonce)
    this.#challenge = this.challenge.slice(FRAME_HEADROOM)
  }

  /**
   * Checks the peer's answer to the challenge.
   * @returns a function that computes this node's own proof, for the end of PEER_WELCOME
   * @throws CacheError UNAUTHENTICATED, PROTOCOL_ERROR
   */
  check(answer: Uint8Array): Prove {
    const parts = [this.#hello, this.#challenge]
    const proofs = decodePeerProof(answer)
    const known = this.#keys.filter((key) => {
      const expected = proof(key, 'opening', parts)
      return proofs.some((one) => isSame(expected, one))
    })
    const [key] = known
    if (key === undefined) throw new CacheError('UNAUTHENTICATED', 'the cluster secret does not match')
    return (welcome) => proof(key, 'accepting', [...parts, welcome])
  }
}

function drawNonce(random: Random): Uint8Array {
  const numbers = Uint32Array.from({ length: PROOF_BYTES / 4 }, () => random.uint32())
  return new Uint8Array(numbers.buffer)
}

/**
 * Computes the HMAC over the parts. Each part is prefixed with its length, so that different parts never yield the same
 * input.
 */
function proof(key: KeyObject, side: Side, parts: readonly Uint8Array[]): Uint8Array {
  const mac = createHmac('sha256', key).update(`ringcache ${side} node 1\n`)
  for (const part of parts) mac.update(`${part.length}\n`).update(part)
  return mac.digest()
}

function isSame(a: Uint8Array, b: Uint8Array): boolean {
  return a.length === b.length && timingSafeEqual(a, b)
}
