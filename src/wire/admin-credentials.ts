/** The calls of proto/admin.proto for revoked credentials. */

export interface RevocationMessage {
  /** The name of a caller, the id of a token (`jti`), the hash of a static token, or the SHA-256 of a certificate. */
  readonly id: string
  /** When the credential ends on its own, in milliseconds since the Unix epoch. 0: never. */
  readonly untilMs: number
}

export interface RevokedReply {
  readonly revoked: readonly RevocationMessage[]
}

/** Each throws a CacheError when it fails. */
export interface CredentialsApi {
  listRevoked(request: Readonly<Record<never, never>>): Promise<RevokedReply>
  revokeCredential(request: RevocationMessage): Promise<RevokedReply>
  restoreCredential(request: { readonly id: string }): Promise<RevokedReply>
}
