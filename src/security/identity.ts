/** The identity of a caller, and how the caller was authenticated. */

export interface Identity {
  /** The caller's name, as shown in logs, errors and the audit log. */
  readonly name: string
  readonly roles: readonly string[]
  /**
   * How the caller was authenticated. `open` means that the node requires no credentials, `process` denotes a client in
   * the node's own process, and `node` denotes another node of the cluster.
   */
  readonly proof: 'open' | 'process' | 'node' | 'certificate' | 'token'
  /**
   * The time at which the identity expires, in milliseconds since the Unix epoch. If absent, the identity lasts as long
   * as the connection.
   */
  readonly expiresAtMs?: number
  /** Names the credential, so that it can be revoked. */
  readonly credential?: string
}

/** The role that has every permission, regardless of the access rules. */
export const ADMIN_ROLE = 'admin'

/**
 * The identity of callers at a node that requires no credentials. Without access rules, this identity may do
 * everything. With rules, it has the permissions of the role `anyone`.
 */
export const ANYONE: Identity = { name: 'anyone', roles: ['anyone'], proof: 'open' }

/**
 * The identity of clients in the node's own process. They get the admin role, because they could read the node's memory
 * anyway.
 */
export const OWN_PROCESS: Identity = { name: 'this process', roles: [ADMIN_ROLE], proof: 'process' }
