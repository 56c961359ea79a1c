/**
 * Decides whether the other end of an accepted stream is a node that may take part in the cluster
 * (docs/internals/replication/streams.md, "Who may take part"). Until it is admitted, only its handshake frames are
 * processed. A refused peer must learn nothing, so the error messages here name neither the cluster nor its nodes.
 */

import { parseAddress } from '../../kernel/address.ts'
import { ByteReader } from '../../kernel/bytes.ts'
import { CacheError } from '../../kernel/errors.ts'
import type { Random } from '../../kernel/random.ts'
import type { AcceptingProof, PeerAccess } from '../../membership/peer-access.ts'
import { FrameType } from '../../wire/frames.ts'
import { decodePeerHello, type PeerHello, type Prove } from '../../wire/peers/peer-frames.ts'
import type { Remote, RemoteCertificate } from '../../wire/transport.ts'

export interface PeerAdmissionPorts {
  readonly access: PeerAccess
  readonly random: Random
  /** The addresses of the node according to the topology or the configuration. Empty if the node is unknown. */
  addressesOf(nodeId: string): readonly string[]
}

export interface AdmittedPeer {
  readonly hello: PeerHello
  /** Creates this node's own proof of the cluster secret. Undefined if the peer expects no proof. */
  readonly prove: Prove | undefined
}

export class PeerAdmission {
  readonly #remote: Remote
  readonly #ports: PeerAdmissionPorts
  #hello: PeerHello | undefined
  #proof: AcceptingProof | undefined

  constructor(remote: Remote, ports: PeerAdmissionPorts) {
    this.#remote = remote
    this.#ports = ports
  }

  /** Who the other end says it is. Undefined before its PEER_HELLO. */
  get claimedIdentity(): PeerHello | undefined {
    return this.#hello
  }

  /**
   * Processes a frame of a node that is not admitted yet.
   * @param send sends the challenge
   * @returns the admitted peer, or undefined while its answer to the challenge is awaited
   * @throws CacheError UNAUTHENTICATED, PROTOCOL_ERROR
   */
  receive(body: Uint8Array, send: (challenge: Uint8Array) => void): AdmittedPeer | undefined {
    if (this.#remote.relay !== undefined)
      throw new CacheError('UNAUTHENTICATED', 'a tunnel carries no streams between nodes')
    if (this.#hello !== undefined && this.#proof !== undefined) {
      if (body[0] !== FrameType.peerProof)
        throw new CacheError('UNAUTHENTICATED', 'PEER_CHALLENGE was not answered with PEER_PROOF')
      return { hello: this.#hello, prove: this.#proof.check(body) }
    }
    if (body[0] !== FrameType.peerHello)
      throw new CacheError('PROTOCOL_ERROR', 'the first frame is not PEER_HELLO')
    const hello = decodePeerHello(new ByteReader(body, 1))
    this.#hello = hello
    this.#checkCertificate(hello)
    const { access, random } = this.#ports
    if (!access.hasSecret) return { hello, prove: undefined }
    if (hello.nonce === undefined) {
      if (access.isOptional) return { hello, prove: undefined }
      throw new CacheError(
        'UNAUTHENTICATED',
        'this node requires other nodes to prove the cluster secret: set auth.secret',
      )
    }
    this.#proof = access.accepting(body, random)
    send(this.#proof.challenge)
    return undefined
  }

  /**
   * Checks that a TLS certificate belongs to the node that the peer claims to be. Without a cluster secret, the
   * certificate is the only proof of membership.
   */
  #checkCertificate(hello: PeerHello): void {
    const { tls } = this.#remote
    if (tls === undefined) return
    const { access } = this.#ports
    const { certificate } = tls
    if (certificate === undefined) {
      if (access.hasSecret || access.isOptional) return
      throw new CacheError('UNAUTHENTICATED', 'this node requires a certificate from other nodes')
    }
    if (!certificate.isServer)
      throw new CacheError('UNAUTHENTICATED', 'the certificate is that of a client, not of a node')
    const knownAddresses = this.#ports.addressesOf(hello.nodeId)
    const matchesKnownAddress =
      knownAddresses.length === 0 || knownAddresses.some((address) => covers(certificate, address))
    if (!covers(certificate, hello.address) || !matchesKnownAddress)
      throw new CacheError('UNAUTHENTICATED', 'the certificate does not cover the address of this node')
  }
}

function covers(certificate: RemoteCertificate, address: string): boolean {
  const parsed = parseAddress(address)
  return parsed !== undefined && certificate.covers(parsed.host)
}
