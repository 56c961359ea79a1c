/** Serves the calls of the admin API for revoked credentials, on any node. */

import type { ClusterControl } from '../../control/cluster-control.ts'
import type { Clock } from '../../kernel/clock.ts'
import { invalidArgument } from '../../kernel/errors.ts'
import { isSecret } from '../../security/tokens.ts'
import { CREDENTIAL_ID_BYTES_MAX, type SecurityChange } from '../../topology/security-record.ts'
import type { Topology } from '../../topology/topology.ts'
import type * as api from '../../wire/services/admin.ts'
import { commitChanges, requireTopology } from './topology-changes.ts'

/** SHA-256 as openssl and browsers show it, with or without colons. */
const FINGERPRINT = /^[0-9a-f]{2}(:?[0-9a-f]{2}){31}$/i

export class CredentialsAdmin implements Partial<api.AdminApi> {
  readonly #control: ClusterControl
  readonly #clock: Clock

  constructor(control: ClusterControl, clock: Clock) {
    this.#control = control
    this.#clock = clock
  }

  /** Lists the revocations that have not expired. An `untilMs` of 0 means that a revocation never expires. */
  async listRevoked(): Promise<api.RevokedReply> {
    const revoked = requireTopology(this.#control).security?.revoked ?? []
    const nowMs = this.#clock.wallMs()
    return { revoked: revoked.filter(({ untilMs }) => untilMs === 0 || untilMs > nowMs) }
  }

  async revokeCredential({ id: rawId, untilMs }: api.RevocationMessage): Promise<api.RevokedReply> {
    const nowMs = Math.floor(this.#clock.wallMs())
    if (untilMs !== 0 && !(Number.isSafeInteger(untilMs) && untilMs > nowMs))
      throw invalidArgument('the end of the revocation is in the past')
    const id = normalizeId(rawId)
    return this.#commit(
      { kind: 'CredentialRevoked', revocation: { id, untilMs }, nowMs },
      ({ security }) => security?.revoked.some((one) => one.id === id && one.untilMs === untilMs) === true,
    )
  }

  async restoreCredential({ id: rawId }: { readonly id: string }): Promise<api.RevokedReply> {
    const id = normalizeId(rawId)
    return this.#commit(
      { kind: 'CredentialRestored', id },
      ({ security }) => security?.revoked.some((one) => one.id === id) !== true,
    )
  }

  async #commit(change: SecurityChange, isDone: (topology: Topology) => boolean): Promise<api.RevokedReply> {
    await commitChanges(this.#control, (topology) => (isDone(topology) ? [] : [change]))
    return this.listRevoked()
  }
}

/** @throws CacheError INVALID_ARGUMENT */
function normalizeId(rawId: string): string {
  const id = rawId.trim()
  if (id === '' || Buffer.byteLength(id) > CREDENTIAL_ID_BYTES_MAX || isSecret(id))
    throw invalidArgument(
      'identify a credential by the name of its caller, the id of the token (its claim `jti`), the hash of a static token, or the SHA-256 of a certificate, never by the token itself',
    )
  return FINGERPRINT.test(id) ? id.replaceAll(':', '').toLowerCase() : id
}
