/** The section `tls`: what is encrypted, and the certificates of the nodes. */

import { isWildcard } from '../kernel/address.ts'
import { choice, folder } from './kinds.ts'
import { inherited, option, type Schema, section } from './option.ts'
import type { Problem } from './problems.ts'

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
  /** Paths. `{node}` stands for the id of a node, or for the name of a client. */
  readonly ca: string
  readonly cert: string
  readonly key: string
}

export const tls: Schema<TlsSection> = section({
  folder: option(folder, {
    description:
      'Folder with the certificate of the authority (`ca.crt`), and with the certificate and key of each node (`node1.crt`, `node1.key`), as `ringcache cert init` writes them. A relative path starts at the folder of this file. Nodes notice new files by themselves.',
    default: 'certs',
  }),
  ca: inherited(folder, {
    description:
      'File with the certificates of the authorities that the nodes trust, in PEM. They sign the certificates of nodes and clients.',
    otherwise: 'ca.crt in `folder`',
  }),
  cert: inherited(folder, {
    description:
      "File with a node's certificate, in PEM. `{node}` stands for the id of the node. The certificate has to name the host in the `address` of the node, and to be valid for servers and clients.",
    otherwise: '{node}.crt in `folder`',
  }),
  key: inherited(folder, {
    description: "File with the key of a node's certificate, in PEM and without a password.",
    otherwise: '{node}.key in `folder`',
  }),
  mode: option(choice('required', 'optional'), {
    description:
      '`required`: only encrypted connections are served. `optional`: plain ones, too, on the same port, while a cluster changes over.',
    default: 'required',
  }),
  clients: option(choice('optional', 'required', 'certificate-or-token'), {
    description:
      '`required`: every client needs a certificate that an authority in `ca` has signed. Its common name is the name of the client, its organizational units are the roles. `certificate-or-token`: a token of the section `auth` is enough, too.',
    default: 'optional',
  }),
})

export function tlsContradictions(tls: TlsSection | undefined): Problem[] {
  if (tls?.mode !== 'optional' || tls.clients === 'optional') return []
  return [
    {
      path: ['tls', 'clients'],
      found: tls.clients,
      message:
        ', but `tls.mode` is optional, so that whoever connects without TLS needs no certificate; leave it out until all clients use TLS',
    },
  ]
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

/** The files of a node, or of a client that has a certificate beside theirs. */
export function certificatesOf(
  { ca, cert, key }: TlsConfig,
  name: string,
): { ca: string; cert: string; key: string } {
  const own = (path: string): string => path.replaceAll('{node}', name)
  return { ca: own(ca), cert: own(cert), key: own(key) }
}

/** Of a node, whose certificate has to name the host at which others reach it. */
export function nodeCertificatesOf(
  tls: TlsConfig,
  { id, host }: { readonly id: string; readonly host: string },
): { ca: string; cert: string; key: string; host?: string } {
  return { ...certificatesOf(tls, id), ...(isWildcard(host) ? {} : { host }) }
}
