/**
 * The frames with which two nodes prove that they know the secret of the cluster
 * (docs/internals/replication/streams.md, "Who may take part").
 *
 * ```
 * PEER_CHALLENGE := type(0xa5) nonce:blob                             answers a PEER_HELLO with a nonce
 * PEER_PROOF     := type(0x25) count:u8 proof:blob*                   one for each secret that the sender accepts
 * ```
 * PEER_WELCOME then ends with the proof of the other side.
 */

import { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import { CacheError } from '../../kernel/errors.ts'
import { beginFrame, FrameType, finishFrame } from '../frames.ts'

/** Length of a nonce and of a proof. */
export const PROOF_BYTES = 32
/** The maximum number of cluster secrets that a node accepts: the current secret and the previous secret. */
export const SECRETS_MAX = 2

export function encodePeerChallenge(nonce: Uint8Array): Uint8Array {
  const w = new ByteWriter(64)
  beginFrame(w, FrameType.peerChallenge)
  w.blob(nonce)
  return finishFrame(w)
}

export function encodePeerProof(proofs: readonly Uint8Array[]): Uint8Array {
  const w = new ByteWriter(128)
  beginFrame(w, FrameType.peerProof)
  w.uint8(proofs.length)
  for (const proof of proofs) w.blob(proof)
  return finishFrame(w)
}

/** Returns the proofs in a PEER_PROOF frame. @throws CacheError PROTOCOL_ERROR if the frame is malformed */
export function decodePeerProof(body: Uint8Array): Uint8Array[] {
  const r = new ByteReader(body, 1)
  const count = r.uint8()
  if (count === 0 || count > SECRETS_MAX)
    throw new CacheError('PROTOCOL_ERROR', `PEER_PROOF has ${count} proofs`)
  return Array.from({ length: count }, () => {
    const proof = readProof(r)
    if (proof === undefined) throw new CacheError('PROTOCOL_ERROR', 'an empty proof')
    return proof
  })
}

/**
 * Reads an optional nonce or proof at the end of a frame. Returns undefined if the field is absent or empty. Later
 * releases may write an empty field in order to append further fields.
 * @throws CacheError PROTOCOL_ERROR if a non-empty field does not have PROOF_BYTES bytes
 */
export function readProof(r: ByteReader): Uint8Array | undefined {
  const bytes = r.remaining === 0 ? undefined : r.blob()
  if (bytes === undefined || bytes.length === 0) return undefined
  if (bytes.length !== PROOF_BYTES)
    throw new CacheError('PROTOCOL_ERROR', `a nonce or proof has ${bytes.length} bytes, not ${PROOF_BYTES}`)
  return bytes
}
