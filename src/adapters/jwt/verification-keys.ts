/**
 * Loads the keys that verify signed tokens. A public key is never used as an HMAC secret, because anyone who knows the
 * key could then forge a token.
 */

import { createPublicKey, type KeyObject, type webcrypto, X509Certificate } from 'node:crypto'
import { readFile } from 'node:fs/promises'
import type { JWK } from 'jose'
import { CacheError } from '../../kernel/errors.ts'
import { shownPath, unreadable } from '../../kernel/secret-places.ts'
import { checkedTextOfFile } from '../../kernel/text/file-text.ts'
import type { TokenKeys } from '../../security/signed-tokens.ts'
import { type PemBlock, pemBlocks } from '../tls/pem.ts'

const SECRET_BYTES_MIN = 32
const RSA_BITS_MIN = 2048
const CURVES: readonly unknown[] = ['prime256v1', 'secp384r1', 'secp521r1']

/** @throws CacheError CONFIGURATION naming the file and what to change */
export async function readKeys(source: Exclude<TokenKeys, { type: 'jwksUrl' }>): Promise<JWK[]> {
  if (source.type === 'secret') return [sharedKey(source.secret)]
  const { type, path } = source
  const content = await readFile(path).catch((cause: unknown) => {
    throw new CacheError('CONFIGURATION', `auth.jwt: ${unreadable(path, cause)}`)
  })
  const text = checkedTextOfFile(content, shownPath(path))
  switch (type) {
    case 'secretFile': {
      const bytes = Buffer.byteLength(text.trimEnd())
      if (bytes < SECRET_BYTES_MIN)
        throw unusable(path, `has ${bytes} bytes; a secret needs ${SECRET_BYTES_MIN} at least`)
      return [sharedKey(text.trimEnd())]
    }
    case 'publicKey':
      return publicKeys(path, text)
    case 'jwksFile': {
      const keys = keysOfSet(text, true)
      if (keys === undefined) throw unusable(path, 'is not a JSON Web Key Set with a signing key')
      return keys
    }
  }
}

/**
 * Returns the usable keys of a JSON Web Key Set (RFC 7517). Other keys, such as encryption keys, are left out.
 * @param isPrivate whether the set is confidential. Shared secrets are accepted only from a confidential set.
 * @returns undefined if the text is not a key set, or if the set is empty
 */
export function keysOfSet(text: string, isPrivate: boolean): JWK[] | undefined {
  let keys: unknown
  try {
    keys = (JSON.parse(text) as { keys?: unknown }).keys
  } catch {
    // Discard the parse error, because its message would quote the text, which may contain secrets.
    return undefined
  }
  if (!Array.isArray(keys) || keys.length === 0) return undefined
  return keys.flatMap((jwk: JWK | null) =>
    typeof jwk === 'object' && jwk !== null ? usable(jwk, isPrivate) : [],
  )
}

function usable(jwk: JWK, isPrivate: boolean): JWK[] {
  const { kid, use, alg, key_ops: operations } = jwk
  if (use !== undefined && use !== 'sig') return []
  const about = {
    ...(typeof kid === 'string' ? { kid } : {}),
    // Drop `alg` from OKP keys, because RFC 9864 renames EdDSA to Ed25519, and tokens may use either name.
    ...(alg === undefined || jwk.kty === 'OKP' ? {} : { alg }),
  }
  if (Array.isArray(operations) && !operations.includes('verify')) return []
  try {
    if (jwk.kty === 'oct') {
      const { k = '' } = jwk
      return isPrivate && Buffer.from(k, 'base64url').length >= SECRET_BYTES_MIN
        ? [{ kty: 'oct', k, ...about }]
        : []
    }
    const key = createPublicKey({ key: jwk as webcrypto.JsonWebKey, format: 'jwk' })
    return isForSignatures(key) ? [{ ...(key.export({ format: 'jwk' }) as JWK), ...about }] : []
  } catch {
    return []
  }
}

function sharedKey(secret: string): JWK {
  return { kty: 'oct', k: Buffer.from(secret).toString('base64url') }
}

function publicKeys(path: string, text: string): JWK[] {
  const blocks = pemBlocks(text) ?? []
  if (blocks.some(({ label }) => label.includes('PRIVATE KEY')))
    throw unusable(path, 'is a private key, which only the issuer should have; give its public key')
  const all = blocks.map((block) => {
    try {
      return createPublicKey(block.text)
    } catch {
      throw unusable(path, 'is not a public key or certificate in PEM format')
    }
  })
  if (all.length === 0) throw unusable(path, 'is not a public key or certificate in PEM format')
  const keys = all.filter((key, i) => isForSignatures(key) && !issuesAnother(blocks, i))
  if (keys.length > 0) return keys.map((key) => key.export({ format: 'jwk' }) as JWK)
  throw unusable(
    path,
    `has a key of the kind ${all[0]?.asymmetricKeyType}; allowed: RSA with at least ${RSA_BITS_MIN} bits, P-256, P-384, P-521 and Ed25519`,
  )
}

/** Returns whether the certificate at `index` is a CA certificate that has issued another certificate in `blocks`. */
function issuesAnother(blocks: readonly PemBlock[], index: number): boolean {
  const all = blocks.map(({ label, text }) =>
    label === 'CERTIFICATE' ? new X509Certificate(text) : undefined,
  )
  const issuer = all[index]
  if (issuer === undefined) return false
  return all.some(
    (one) => one !== undefined && !one.publicKey.equals(issuer.publicKey) && one.verify(issuer.publicKey),
  )
}

function isForSignatures({ asymmetricKeyType: kind, asymmetricKeyDetails: details }: KeyObject): boolean {
  if (kind === 'rsa') return (details?.modulusLength ?? 0) >= RSA_BITS_MIN
  return kind === 'ed25519' || (kind === 'ec' && CURVES.includes(details?.namedCurve))
}

function unusable(path: string, what: string): CacheError {
  return new CacheError('CONFIGURATION', `auth.jwt: ${shownPath(path)} ${what}`)
}
