/**
 * A joining node, typically an embedded node, may have no authentication settings of its own. To protect its port like
 * the ports of the other nodes, it asks those nodes who each caller is.
 *
 * - If no node has ever asked for credentials, the topology has no `callerKey`, and every caller is accepted.
 * - The first answering node that authenticates callers itself decides. Nodes without authentication are skipped.
 * - If no node answers, the caller is refused, and may try again.
 *
 * The identity of a token is cached for 10 s, so that not every unary call causes a call between nodes. Expiry and
 * revocation still take effect at once (security/callers.ts).
 */

import { createHash } from 'node:crypto'
import type { CallHandler, NodeCalls, Topic } from '../../control/node-calls.ts'
import type { Clock } from '../../kernel/clock.ts'
import { CacheError, toCacheError } from '../../kernel/errors.ts'
import * as is from '../../kernel/shapes.ts'
import type { Backoff } from '../../kernel/timing/backoff.ts'
import { GrowingLimit } from '../../kernel/timing/growing-limit.ts'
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
  readonly call: NodeCalls['call']
}

interface CachedIdentity {
  readonly identity: Identity
  readonly untilMs: number
}

export const IDENTIFY_TOPIC: Topic<{ token: string }, Identity> = {
  name: 'identify',
  request: { token: is.text },
  reply: {
    name: is.text,
    roles: is.texts,
    // A token gives no other proof. Others are refused, because a proof may exempt a caller from checks.
    proof: (proof) => proof === 'open' || proof === 'token',
    expiresAtMs: is.optional((ms): ms is number => Number.isFinite(ms)),
    credential: is.optional(is.text),
  },
}
/** The timeout of the call to each node. It grows if no node has answered in time. */
const TIMEOUT: Backoff = { firstMs: 1_000, maxMs: 4_000 }
const CACHE_TTL_MS = 10_000
const CACHE_ENTRIES_MAX = 1_000
/**
 * The limit of concurrent lookups. A node serves only 64 calls of other nodes at a time, and needs some for other work.
 */
const LOOKUPS_MAX = 32

export class ClusterAuthenticator implements Authenticator {
  readonly #ports: ClusterAuthenticatorPorts
  /** The cached identities by the hash of their token, oldest first. */
  readonly #identities = new Map<string, CachedIdentity>()
  readonly #lookups = new Map<string, Promise<Identity>>()
  /** The node that last accepted or refused a token. It is asked first next time. */
  #preferredNodeId = ''
  readonly #timeout = new GrowingLimit(TIMEOUT)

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
    const currentTopology = topology()
    if (currentTopology === undefined)
      throw new CacheError(
        'NOT_READY',
        'this node does not know yet whether its cluster asks for credentials',
      )
    if (currentTopology.security?.callerKey === undefined) return ANYONE
    const hash = createHash('sha256').update(token).digest('base64')
    const cacheEntry = this.#identities.get(hash)
    if (cacheEntry !== undefined && clock.monotonicMs() < cacheEntry.untilMs) return cacheEntry.identity
    const pendingLookup = this.#lookups.get(hash)
    if (pendingLookup !== undefined) return pendingLookup
    if (this.#lookups.size >= LOOKUPS_MAX)
      throw new CacheError('OVERLOADED', 'the credentials of many callers are being checked: try again')
    const lookup = this.#askOtherNodes(currentTopology, token)
      .then((identity) => {
        this.#cacheIdentity(hash, identity)
        return identity
      })
      .finally(() => this.#lookups.delete(hash))
    this.#lookups.set(hash, lookup)
    return lookup
  }

  /** @throws CacheError UNAUTHENTICATED; UNAVAILABLE if no node gives a verdict */
  async #askOtherNodes({ nodes }: Topology, token: string): Promise<Identity> {
    const { call, clock, nodeId: self } = this.#ports
    const others = nodes
      .filter(({ nodeId, state }) => nodeId !== self && isUp(state))
      .map(({ nodeId }) => nodeId)
      .sort((a, b) => Number(b === this.#preferredNodeId) - Number(a === this.#preferredNodeId))
    let hasUnsupportedReply = false
    let hasTimeout = false
    const timeoutMs = this.#timeout.ms
    for (const nodeId of others) {
      const startMs = clock.monotonicMs()
      try {
        const identity = await call(nodeId, IDENTIFY_TOPIC, { token }, { timeoutMs })
        this.#timeout.succeeded(clock.monotonicMs() - startMs)
        this.#preferredNodeId = nodeId
        return identity
      } catch (cause) {
        const error = toCacheError(cause)
        if (error.code === 'UNAUTHENTICATED') {
          this.#preferredNodeId = nodeId
          throw error
        }
        hasUnsupportedReply ||= error.code === 'UNSUPPORTED'
        hasTimeout ||= error.code === 'TIMEOUT'
      }
    }
    if (hasUnsupportedReply) return ANYONE
    if (hasTimeout) this.#timeout.timedOut(timeoutMs)
    throw new CacheError(
      'UNAVAILABLE',
      'no other node could authenticate this caller: try again, or give this node the `auth` section of the cluster (`embedded.auth`)',
    )
  }

  #cacheIdentity(hash: string, identity: Identity): void {
    this.#identities.delete(hash)
    this.#identities.set(hash, { identity, untilMs: this.#ports.clock.monotonicMs() + CACHE_TTL_MS })
    for (const oldest of this.#identities.keys()) {
      if (this.#identities.size <= CACHE_ENTRIES_MAX) break
      this.#identities.delete(oldest)
    }
  }
}

/** Serves the IDENTIFY calls of other nodes. @param own the authenticator of this node */
export function identifyForOthers(own: Authenticator | undefined): CallHandler<{ token: string }, Identity> {
  return async ({ token }) => {
    if (own === undefined) throw new CacheError('UNSUPPORTED', 'this node does not authenticate callers')
    if (own instanceof ClusterAuthenticator)
      throw new CacheError('UNAVAILABLE', 'this node delegates authentication to other nodes')
    return own.identify({ address: '' }, token)
  }
}
