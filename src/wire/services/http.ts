/** The requests and replies of a node's HTTP port, as plain objects that do not depend on sockets. */

import type { Remote } from '../transport.ts'

/** An alternative header for the token, for setups in which an HTTP proxy needs the Authorization header for itself. */
export const TOKEN_HEADER = 'ringcache-token'

export interface HttpRequest {
  readonly method: string
  /** The path and the query, as they were sent. */
  readonly target: string
  /** `host` and `authorization` hold the values of the headers Host and Authorization. */
  readonly host: string
  readonly authorization: readonly string[]
  /** The values of the header TOKEN_HEADER. */
  readonly token: readonly string[]
  readonly remote: Remote
  /**
   * Set if the connection lacks the encryption or the certificate that the node requires, and says which is missing.
   * Such a connection may be used only for health probes.
   */
  readonly refusal: string | undefined
}

export interface HttpReply {
  /** The HTTP status code. Default 200. */
  readonly status?: number
  /** The header Content-Type. */
  readonly type: string
  readonly body: string | Uint8Array
  /**
   * Additional headers, by lower-case name. They override the default headers, which forbid caching, framing and all
   * active content.
   */
  readonly headers?: Readonly<Record<string, string>>
}
