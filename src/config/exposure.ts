/** What somebody who reaches the ports of the nodes could do. */

import { needsTokens } from './auth.ts'
import type { ClusterFile } from './schema.ts'

export interface Exposure {
  /** Completes "beyond the loopback interface, where …". */
  readonly what: string
  readonly advice: string
}

/** @returns undefined when connections are encrypted and clients have to prove who they are */
export function exposure(file: ClusterFile): Exposure | undefined {
  const isEncrypted = file.tls?.mode === 'required'
  if (isEncrypted && hasAuthentication(file)) return undefined
  if (isEncrypted)
    return {
      what: 'everybody may read and change everything, because clients need no credentials',
      advice:
        'Write `clients: certificate-or-token` into the section `tls`, or tokens into the section `auth`',
    }
  return {
    what: hasAuthentication(file)
      ? 'traffic is not encrypted'
      : 'traffic is neither encrypted nor authenticated',
    advice:
      file.tls === undefined
        ? 'Run `ringcache cert init`, which creates certificates and the section `tls`'
        : 'Write `mode: required` into the section `tls`',
  }
}

/** Whether clients need credentials. */
function hasAuthentication({ tls, auth }: ClusterFile): boolean {
  return (tls !== undefined && tls.clients !== 'optional') || (auth.mode === 'required' && needsTokens(auth))
}
