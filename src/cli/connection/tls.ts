/**
 * Finds the certificates with which commands connect. RINGCACHE_CA, RINGCACHE_CERT and RINGCACHE_KEY take precedence.
 * Otherwise commands use the configuration's CA and the administrator certificate that `ringcache cert init` has
 * created.
 */

import { existsSync } from 'node:fs'
import { CertificateFiles } from '../../adapters/tls/certificate-files.ts'
import { TlsConnector } from '../../adapters/tls/tls-connector.ts'
import { resolveTls, type TlsSources } from '../../client/options/tls-options.ts'
import { loadClusterConfig } from '../../config/load.ts'
import { certificatesOf } from '../../config/tls.ts'
import type { Variables } from '../../config/variables.ts'

/** The name of the certificate for administrators. */
export const ADMIN = 'admin'

/** @returns the TLS connector, or undefined if connections are not encrypted */
export async function connectorOf(config: string, variables?: Variables): Promise<TlsConnector | undefined> {
  const tls = await tlsOf(config, variables)
  return tls && new TlsConnector(await CertificateFiles.open(tls.sources), { fallsBack: tls.isOptional })
}

/** @returns the TLS settings, or undefined if connections are not encrypted */
export async function tlsOf(
  config: string,
  variables: Variables = process.env,
): Promise<{ readonly sources: TlsSources; readonly isOptional: boolean } | undefined> {
  const given = resolveTls(undefined, variables)
  if (given !== undefined) return { sources: given, isOptional: false }
  if (!existsSync(config)) return undefined
  const { tls } = await loadClusterConfig(config)
  return (
    tls && {
      sources: withCertificateIfPresent(certificatesOf(tls, ADMIN)),
      isOptional: tls.mode === 'optional',
    }
  )
}

/**
 * Includes the client certificate only if its files exist. The files may be missing if the cluster does not require
 * client certificates.
 */
function withCertificateIfPresent({ ca, cert, key }: Required<TlsSources>): TlsSources {
  return existsSync(cert) && existsSync(key) ? { ca, cert, key } : { ca }
}
