/** Describes the risk of exposing the nodes to a network without TLS or authentication. */

import { needsTokens } from './auth.ts'
import type { ClusterFile } from './schema.ts'

export interface Exposure {
  /** A clause that states the risk. */
  readonly what: string
  readonly advice: string
}

/** @returns undefined when connections are encrypted and clients have to prove who they are */
export function exposure(file: ClusterFile): Exposure | undefined {
  const isEncrypted = file.tls?.mode === 'required'
  if (isEncrypted && hasAuthentication(file)) return undefined
  if (isEncrypted)
    return {
      what: 'anyone can read and change all data, because clients need no credentials',
      advice: 'Set `clients: certificate-or-token` in the `tls` section, or add tokens to the `auth` section',
    }
  return {
    what: hasAuthentication(file)
      ? 'traffic is not encrypted'
      : 'traffic is neither encrypted nor authenticated',
    advice:
      file.tls === undefined
        ? 'Run `ringcache cert init`, which creates certificates and the `tls` section'
        : 'Set `mode: required` in the `tls` section',
  }
}

/** Whether clients need credentials. */
function hasAuthentication({ tls, auth }: ClusterFile): boolean {
  return (tls !== undefined && tls.clients !== 'optional') || (auth.mode === 'required' && needsTokens(auth))
}
