/**
 * Asks the other nodes who a caller is. A joining node uses this if its own configuration has no authentication
 * settings, as is usual for an embedded node. Its port is then as well protected as those of the other nodes.
 *
 * - If no node has ever asked for credentials, the topology has no `callerKey`, and every caller is accepted.
 * - The first answering node that authenticates callers itself decides. Nodes without authentication, and nodes of
 *   earlier releases, are skipped.
 * - If no node answers, the caller is refused, and may try again.
 *
 * The identity of a token is cached for 10 s, so that not every unary call causes a call between nodes. Expiry and
 * revocation still take effect at once (security/callers.ts).
 */

import { createHash } from 'node:crypto'
import type { CallHandler, CallOptions } from '../../control/node-calls.ts'
import type { Backoff } from '../../kernel/backoff.ts'
import type { Clock } from '../../kernel/clock.ts'
import { CacheError, toCacheError } from '../../kernel/errors.ts'
import { GrowingLimit } from '../../kernel/growing-limit.ts'
import type { Authenticator } from '../../security/authenticator.ts'
import { ANYONE, type Identity } from '../../security/identity.ts'
import { isUp, type Topology } from '../../topology/topology.ts'
import type { Remote } from '../../wire/transport.ts'

export interface ClusterAuthenticatorPorts {
  readonly clock: Clock
  /** Identifies callers by their certificates. Undefined if connections are not encrypted. */
  readonly own: Authenticator | undefined
  readonly nodeId: string
  topology(): Topology | undefined
  call(nodeId: string, topic: string, request: object, options: CallOptions): Promise<object>
}

interface CachedIdentity {
  readonly identity: Identity
  readonly untilMs: number
}

export const IDENTIFY = 'identify'
/** The timeout of the call to each node. It grows if no node has answered in time. */
const TIMEOUT: Backoff = { firstMs: 1_000, maxMs: 4_000 }
const CACHED_MS = 10_000
const CACHED_MAX = 1_000
/**
 * The limit of concurrent lookups. A node serves only 64 calls of other nodes at a time, and needs some for other work.
 */
const LOOKUPS_MAX = 32

export class ClusterAuthenticator implements Authenticator {
  readonly #ports: ClusterAuthenticatorPorts
  /** The cached identities by the hash of their token, oldest first. */
  readonly #cached = new Map<string, CachedIdentity>()
  readonly #lookups = new Map<string, Promise<Identity>>()
  /** The node that gave the last verdict. It is asked first next time. */
  #preferredNodeId = ''
  readonly #limit = new GrowingLimit(TIMEOUT)

  constructor(ports: ClusterAuthenticatorPorts) {
    this.#ports = ports
  }

  get requiresAuthentication(): boolean {
    const { own, topology } = this.#ports
    return own !== undefined || topology()?.security?.callerKey !== undefined
  }

  identify(remote: Remote, token: string): Identity | Promise<Identity> {
    const { clock, own, topology } = this.#ports
    if (token === '' && own !== undefined && remote.tls?.certificate !== undefined)
      return own.identify(remote, token)
    const record = topology()
    if (record === undefined)
      throw new CacheError(
        'NOT_READY',
        'this node does not know yet whether its cluster asks for credentials',
      )
    if (record.security?.callerKey === undefined) return ANYONE
    const hash = createHash('sha256').update(token).digest('base64')
    const known = this.#cached.get(hash)
    if (known !== undefined && clock.monotonicMs() < known.untilMs) return known.identity
    const asked = this.#lookups.get(hash)
    if (asked !== undefined) return asked
    if (this.#lookups.size >= LOOKUPS_MAX)
      throw new CacheError('OVERLOADED', 'the credentials of many callers are being checked: try again')
    const answer = this.#ask(record, token)
      .then((identity) => {
        this.#cache(hash, identity)
        return identity
      })
      .finally(() => this.#lookups.delete(hash))
    this.#lookups.set(hash, answer)
    return answer
  }

  /** @throws CacheError UNAUTHENTICATED; UNAVAILABLE if no node gives a verdict */
  async #ask({ nodes }: Topology, token: string): Promise<Identity> {
    const { call, clock, nodeId: self } = this.#ports
    const others = nodes
      .filter(({ nodeId, state }) => nodeId !== self && isUp(state))
      .map(({ nodeId }) => nodeId)
      .sort((a, b) => Number(b === this.#preferredNodeId) - Number(a === this.#preferredNodeId))
    let isOpen = false
    let isAnyLate = false
    const timeoutMs = this.#limit.ms
    for (const nodeId of others) {
      const askedMs = clock.monotonicMs()
      try {
        const identity = readIdentity(await call(nodeId, IDENTIFY, { token }, { timeoutMs }))
        this.#limit.succeeded(clock.monotonicMs() - askedMs)
        this.#preferredNodeId = nodeId
        return identity
      } catch (cause) {
        const error = toCacheError(cause)
        if (error.code === 'UNAUTHENTICATED') {
          this.#preferredNodeId = nodeId
          throw error
        }
        isOpen ||= error.code === 'UNSUPPORTED'
        isAnyLate ||= error.code === 'TIMEOUT'
      }
    }
    if (isOpen) return ANYONE
    if (isAnyLate) this.#limit.timedOut(timeoutMs)
    throw new CacheError(
      'UNAVAILABLE',
      'no other node could authenticate this caller: try again, or give this node the `auth` section of the cluster (`embedded.auth`)',
    )
  }

  #cache(hash: string, identity: Identity): void {
    this.#cached.delete(hash)
    this.#cached.set(hash, { identity, untilMs: this.#ports.clock.monotonicMs() + CACHED_MS })
    for (const oldest of this.#cached.keys()) {
      if (this.#cached.size <= CACHED_MAX) break
      this.#cached.delete(oldest)
    }
  }
}

/** Serves the IDENTIFY calls of other nodes. @param own the authenticator of this node */
export function identifyForOthers(own: Authenticator | undefined): CallHandler {
  return async (request) => {
    if (own === undefined) throw new CacheError('UNSUPPORTED', 'this node does not authenticate callers')
    if (own instanceof ClusterAuthenticator)
      throw new CacheError('UNAVAILABLE', 'this node delegates authentication to other nodes')
    const { token } = request as { readonly token?: unknown }
    if (typeof token !== 'string')
      throw new CacheError('PROTOCOL_ERROR', 'the authentication request has no token')
    return own.identify({ address: '' }, token)
  }
}

/** @throws CacheError PROTOCOL_ERROR */
function readIdentity(reply: object): Identity {
  const { name, roles, proof, expiresAtMs, credential } = reply as Partial<Identity>
  const isValid =
    typeof name === 'string' &&
    Array.isArray(roles) &&
    roles.every((role) => typeof role === 'string') &&
    (proof === 'open' || proof === 'token') &&
    (expiresAtMs === undefined || Number.isFinite(expiresAtMs)) &&
    (credential === undefined || typeof credential === 'string')
  if (!isValid) throw new CacheError('PROTOCOL_ERROR', 'the authentication reply has no valid identity')
  return {
    name,
    roles,
    proof,
    ...(expiresAtMs === undefined ? {} : { expiresAtMs }),
    ...(credential === undefined ? {} : { credential }),
  }
}
