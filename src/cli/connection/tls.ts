/**
 * The certificates with which commands connect: those in RINGCACHE_CA, RINGCACHE_CERT and RINGCACHE_KEY, or else those
 * of the configuration, beside which `ringcache cert init` has put a certificate for administrators.
 */

import { existsSync } from 'node:fs'
import { CertificateFiles } from '../../adapters/tls/certificate-files.ts'
import { TlsConnector } from '../../adapters/tls/tls-connector.ts'
import { resolveTls, type TlsSources } from '../../client/options/tls-options.ts'
import { loadClusterConfig } from '../../config/load.ts'
import { certificatesOf } from '../../config/tls.ts'

/** The name of the certificate for administrators. */
export const ADMIN = 'admin'

/** @returns undefined when nothing is encrypted */
export async function connectorOf(config: string): Promise<TlsConnector | undefined> {
  const given = resolveTls(undefined, process.env)
  if (given !== undefined) return new TlsConnector(await CertificateFiles.open(given))
  if (!existsSync(config)) return undefined
  const { tls } = await loadClusterConfig(config)
  if (tls === undefined) return undefined
  const files = await CertificateFiles.open(withOwn(certificatesOf(tls, ADMIN)))
  return new TlsConnector(files, { fallsBack: tls.mode === 'optional' })
}

/** Where clients need no certificate, there may be none. */
function withOwn({ ca, cert, key }: Required<TlsSources>): TlsSources {
  return existsSync(cert) && existsSync(key) ? { ca, cert, key } : { ca }
}
