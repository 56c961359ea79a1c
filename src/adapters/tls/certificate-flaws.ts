/**
 * Finds flaws for which peers would refuse this process's certificate. New certificate files are not used if they have
 * a flaw that the current files lack.
 */

import type { X509Certificate } from 'node:crypto'
import { allows, CLIENT_USAGE } from './remote-certificate.ts'

export const REISSUE_ADVICE =
  'create another one, with `ringcache cert issue NAME --force` if it came from there'

/**
 * A message for each kind of flaw that was found. Each message completes a sentence that begins with "the certificate".
 */
export type Flaws = Partial<Record<'time' | 'usage' | 'trust', string>>

/**
 * Returns the flaws of a certificate chain, which consists of the certificate followed by its intermediate
 * certificates.
 * @param authorities the authorities to which the chain must lead, or undefined if they are unknown
 */
export function flawsOf(
  [own, ...intermediate]: readonly X509Certificate[],
  authorities: readonly X509Certificate[] | undefined,
  isShownAsClient: boolean,
): Flaws {
  const flaws: Flaws = {}
  if (own === undefined) return flaws
  if (Date.parse(own.validTo) <= Date.now()) flaws.time = `expired on ${own.validTo}: ${REISSUE_ADVICE}`
  if (Date.parse(own.validFrom) > Date.now())
    flaws.time = `is valid from ${own.validFrom} only, and is used from then on`
  if (isShownAsClient && !allows(own, CLIENT_USAGE))
    flaws.usage = `is not valid for clients (extended key usage clientAuth), which it needs to connect to nodes. Ask its issuer for that usage, or ${REISSUE_ADVICE}. Nodes with auth.secret and \`clients: optional\` need none`
  if (authorities !== undefined && !isTrusted(own, intermediate, authorities))
    flaws.trust =
      'does not chain to a root authority in `ca`: put intermediate certificates after it in its file, and their root into `ca`. If other nodes need not trust it, restart the node'
  return flaws
}

function isTrusted(
  own: X509Certificate,
  intermediate: readonly X509Certificate[],
  authorities: readonly X509Certificate[],
): boolean {
  const reached = new Set([own])
  for (const one of reached) {
    for (const issuer of [...authorities, ...intermediate]) {
      if (!one.checkIssued(issuer) || !one.verify(issuer.publicKey)) continue
      if (authorities.includes(issuer) && issuer.checkIssued(issuer)) return true
      reached.add(issuer)
    }
  }
  return false
}
