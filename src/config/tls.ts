/** The section `tls`: what is encrypted, and the certificates of the nodes. */

import { isWildcard } from '../kernel/address.ts'
import { choice, folder } from './kinds.ts'
import { inherited, option, type Schema, section } from './option.ts'
import { conflict, type Problem } from './problems.ts'

export interface TlsSection {
  folder: string
  ca?: string | undefined
  cert?: string | undefined
  key?: string | undefined
  mode: 'required' | 'optional'
  clients: 'optional' | 'required' | 'certificate-or-token'
}

export interface TlsConfig {
  readonly mode: 'required' | 'optional'
  readonly clients: 'optional' | 'required'
  /**
   * The paths of the CA file, the certificate and the key. `{node}` in a path is replaced by a node's id or a client's
   * name.
   */
  readonly ca: string
  readonly cert: string
  readonly key: string
}

export const tls: Schema<TlsSection> = section({
  folder: option(folder, {
    description:
      "The folder with the CA certificate (`ca.crt`) and each node's certificate and key (`node1.crt`, `node1.key`), as written by `ringcache cert init`. Nodes reload changed files automatically.",
    default: 'certs',
  }),
  ca: inherited(folder, {
    description:
      'A PEM file with the certificates of the trusted CAs, which sign the certificates of nodes and clients.',
    otherwise: 'ca.crt in `folder`',
  }),
  cert: inherited(folder, {
    description:
      "A PEM file with the node's certificate. `{node}` is replaced with the node id. The certificate must name the host in the node's `address` and be valid for both server and client authentication.",
    otherwise: '{node}.crt in `folder`',
  }),
  key: inherited(folder, {
    description: "A PEM file with the node's private key, without a passphrase.",
    otherwise: '{node}.key in `folder`',
  }),
  mode: option(choice('required', 'optional'), {
    description:
      'With `required`, nodes accept only encrypted connections. With `optional`, they also accept unencrypted connections on the same port, so that a running cluster can migrate to TLS.',
    default: 'required',
  }),
  clients: option(choice('optional', 'required', 'certificate-or-token'), {
    description:
      "With `required`, every client needs a certificate signed by a CA in `ca`. The common name is the client's name, and the organizational units are its roles. With `certificate-or-token`, a token from the `auth` section is also accepted.",
    default: 'optional',
  }),
})

export function tlsContradictions(tls: TlsSection | undefined): Problem[] {
  if (tls?.mode !== 'optional' || tls.clients === 'optional') return []
  const reason =
    '`tls.mode` is optional, so a client without TLS needs no certificate; remove this option until all clients use TLS'
  return [conflict(['tls', 'clients'], tls.clients, reason)]
}

/** @param needsTokens whether callers without a certificate have to show a token */
export function tlsOf({ folder, ca, cert, key, mode, clients }: TlsSection, needsTokens: boolean): TlsConfig {
  const base = folder.replace(/[/\\]+$/, '')
  return {
    mode,
    clients: clients !== 'certificate-or-token' ? clients : needsTokens ? 'optional' : 'required',
    ca: ca ?? `${base}/ca.crt`,
    cert: cert ?? `${base}/{node}.crt`,
    key: key ?? `${base}/{node}.key`,
  }
}

/**
 * Returns the certificate paths for a node, or for a client whose certificate is stored next to the nodes'
 * certificates.
 */
export function certificatesOf(
  { ca, cert, key }: TlsConfig,
  name: string,
): { ca: string; cert: string; key: string } {
  const own = (path: string): string => path.replaceAll('{node}', name)
  return { ca: own(ca), cert: own(cert), key: own(key) }
}

/** Returns a node's certificate paths, and the host at which peers reach the node, which the certificate must name. */
export function nodeCertificatesOf(
  tls: TlsConfig,
  { id, host }: { readonly id: string; readonly host: string },
): { ca: string; cert: string; key: string; host?: string } {
  return { ...certificatesOf(tls, id), ...(isWildcard(host) ? {} : { host }) }
}
