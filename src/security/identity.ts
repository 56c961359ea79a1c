/** Who makes a call, and how that was proved. */

export interface Identity {
  /** Shown in logs, errors and the audit log. */
  readonly name: string
  readonly roles: readonly string[]
  /**
   * `open`: the node asks for no proof. `process`: a client in the node's own process. `node`: another node of the
   * cluster.
   */
  readonly proof: 'open' | 'process' | 'node' | 'certificate' | 'token'
  /** When it ends, in milliseconds since the Unix epoch. Undefined: with the connection. */
  readonly expiresAtMs?: number
  /** Names the credential, so that it can be revoked. */
  readonly credential?: string
}

/** Has every permission, whatever the rules say. */
export const ADMIN_ROLE = 'admin'

/**
 * Of everybody, at a node that asks for no proof. Where there are no access rules, that is enough for everything; where there
 * are some, for what they grant to the role `anyone`.
 */
export const ANYONE: Identity = { name: 'anyone', roles: ['anyone'], proof: 'open' }

/** Of clients in the node's own process, which could read its memory anyway. */
export const OWN_PROCESS: Identity = { name: 'this process', roles: [ADMIN_ROLE], proof: 'process' }
