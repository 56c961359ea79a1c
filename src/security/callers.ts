/**
 * Determines the identity of a node's callers, and how long that identity stays valid. Client streams, unary calls and
 * admin calls all use this module.
 *
 * - A client in the node's own process may do everything.
 * - A caller for whom another node vouches has the identity that this other node states (caller-token.ts).
 * - Any other caller is asked for a token or a certificate if the node has an `Authenticator`, and otherwise gets the
 *   identity ANYONE.
 *
 * Credentials become invalid when they expire, when their issuer withdraws its key, or when the topology record lists
 * them as revoked.
 */

import type { Clock } from '../kernel/clock.ts'
import { CacheError, toCacheError } from '../kernel/errors.ts'
import type { Scheduler } from '../kernel/scheduler.ts'
import { sleep } from '../kernel/timing/sleep.ts'
import type { SecurityRecord } from '../topology/security-record.ts'
import type { Topology } from '../topology/topology.ts'
import type { Remote } from '../wire/transport.ts'
import type { Authenticator } from './authenticator.ts'
import { CALLER_TOKEN_MS, isCallerToken, readCallerToken, writeCallerToken } from './caller-token.ts'
import { FailureDelays } from './failure-delays.ts'
import { ANYONE, type Identity, OWN_PROCESS } from './identity.ts'

export interface CallersPorts {
  readonly clock: Clock
  readonly scheduler: Scheduler
  /** Verifies the credentials of callers. If no authenticator is given, callers need no credentials. */
  readonly authenticator?: Authenticator | undefined
}

export interface VouchedToken {
  readonly token: string
  /** The time at which the token expires, in milliseconds since the Unix epoch. */
  readonly expiresAt: number
}

const READY_CHECK_MS = 25
const EMPTY_TOKEN_MS = 1_000
/**
 * How long the former signing key is still accepted after a key change. The time is long enough for all tokens signed
 * with that key to expire.
 */
const FORMER_KEY_MS = 2 * CALLER_TOKEN_MS

export class Callers {
  readonly #ports: CallersPorts
  readonly #delays: FailureDelays
  #topology: Topology | undefined
  /**
   * The keys with which nodes sign tokens for their callers. The current key comes first. It may be followed by the
   * fallback key, which nodes use until the topology provides a `callerKey`.
   */
  #keys: readonly string[] = []
  /** The time until which the fallback key in `#keys` is accepted, because other nodes may still sign with it. */
  #formerUntilMs = Number.NEGATIVE_INFINITY
  #security: SecurityRecord | undefined
  /** Maps the id of each revoked credential to the time at which its revocation ends. */
  #revoked: ReadonlyMap<string, number> = new Map()

  constructor(ports: CallersPorts) {
    this.#ports = ports
    this.#delays = new FailureDelays(ports.clock)
  }

  /** Whether this node requires callers to authenticate. */
  get requiresAuthentication(): boolean {
    const { authenticator } = this.#ports
    return authenticator !== undefined && (authenticator.requiresAuthentication ?? true)
  }

  adopted(topology: Topology): void {
    const key = topology.security?.callerKey
    // The former key stays valid for a while, because the nodes do not all learn the new key at the same time.
    if (key !== undefined && this.#keys.length > 0 && !this.#keys.includes(key))
      this.#formerUntilMs = this.#ports.clock.monotonicMs() + FORMER_KEY_MS
    const former = fallbackKeyOf(topology)
    this.#keys = former === undefined ? [] : key === undefined ? [former] : [key, former]
    this.#topology = topology
    if (topology.security === this.#security) return
    this.#security = topology.security
    this.#revoked = new Map(topology.security?.revoked.map(({ id, untilMs }) => [id, untilMs]))
  }

  /**
   * Authenticates a caller and returns its identity. @throws CacheError UNAUTHENTICATED, synchronously or as a
   * rejection
   */
  identify(remote: Remote, token: string): Identity | Promise<Identity> {
    try {
      const found = this.#find(remote, token)
      if (!(found instanceof Promise)) return this.#valid(found)
      return found.then((identity) => this.#valid(identity)).catch((error) => this.#refuse(remote, error))
    } catch (error) {
      return this.#refuse(remote, error)
    }
  }

  /**
   * Returns an error if the identity's credentials have expired, been withdrawn or been revoked, and otherwise
   * undefined.
   */
  refusal(identity: Identity): CacheError | undefined {
    const { name, credential, expiresAtMs, proof } = identity
    const nowMs = this.#ports.clock.wallMs()
    if (expiresAtMs !== undefined && expiresAtMs <= nowMs)
      return unauthenticated(
        `the credentials of ${name} expired at ${new Date(expiresAtMs).toISOString()}: connect with new ones`,
      )
    if (this.#ports.authenticator?.isWithdrawn?.(identity) === true)
      return unauthenticated(
        `the key that signed the token of ${name} was withdrawn: connect with a new token`,
      )
    if (this.#revoked.size === 0 || proof === 'process' || proof === 'open') return undefined
    const isRevoked = [name, credential].some((id) => {
      const untilMs = id === undefined ? undefined : this.#revoked.get(id)
      return untilMs !== undefined && (untilMs === 0 || untilMs > nowMs)
    })
    if (!isRevoked) return undefined
    return unauthenticated(`the credentials of ${name} were revoked: ask an administrator for new ones`)
  }

  /**
   * Resolves once this node knows the topology, which it needs to sign tokens for callers.
   * @throws CacheError NOT_READY after `timeoutMs`
   */
  async ready(timeoutMs: number): Promise<void> {
    const { clock, scheduler } = this.#ports
    const giveUpMs = clock.monotonicMs() + timeoutMs
    while (this.#topology === undefined) {
      if (clock.monotonicMs() >= giveUpMs) throw starting()
      await sleep(scheduler, READY_CHECK_MS)
    }
  }

  /**
   * Returns a function that issues tokens for `identity`. With such a token, a client in this process can act as that
   * identity at any node.
   *
   * Tokens cannot be signed until the node knows the topology. Until then, the function returns an empty token for the
   * process's own identity, and throws for any other identity.
   * @throws CacheError NOT_READY from the returned function
   */
  tokensOf(identity: Identity): () => VouchedToken {
    return () => {
      const [key] = this.#keys
      const nowMs = this.#ports.clock.wallMs()
      if (key !== undefined)
        return { token: writeCallerToken(key, identity, nowMs), expiresAt: nowMs + CALLER_TOKEN_MS }
      if (identity.proof !== 'process') throw starting()
      return { token: '', expiresAt: nowMs + EMPTY_TOKEN_MS }
    }
  }

  #find(remote: Remote, token: string): Identity | Promise<Identity> {
    if (isCallerToken(token)) {
      const identity = this.#vouched(token)
      return remote.isLocal === true && identity.proof === 'process' ? OWN_PROCESS : identity
    }
    if (remote.isLocal === true) return OWN_PROCESS
    return this.#ports.authenticator?.identify(remote, token) ?? ANYONE
  }

  #vouched(token: string): Identity {
    const { clock } = this.#ports
    if (this.#keys.length === 0) throw starting()
    const accepted = clock.monotonicMs() < this.#formerUntilMs ? this.#keys : this.#keys.slice(0, 1)
    for (const key of accepted) {
      const identity = readCallerToken(key, token, clock.wallMs())
      if (identity !== undefined) return identity
    }
    throw unauthenticated(
      'the token of another node is not valid here: check that the clocks of the nodes are right',
    )
  }

  #valid(identity: Identity): Identity {
    const refusal = this.refusal(identity)
    if (refusal !== undefined) throw refusal
    return identity
  }

  /** Throws the error, after a delay if the caller's host has failed to authenticate before. */
  #refuse(remote: Remote, cause: unknown): Promise<never> {
    const error = toCacheError(cause)
    const delays = this.#delays
    const delayMs = error.code === 'UNAUTHENTICATED' ? delays.failed(remote.address) : 0
    if (delayMs === 0) throw error
    delays.waiting++
    return sleep(this.#ports.scheduler, delayMs).then(() => {
      delays.waiting--
      throw error
    })
  }
}

/**
 * Derives a fallback signing key from the cluster's hash key. It is used while the topology record has no `callerKey`,
 * which happens during an upgrade and just after the cluster is created.
 */
function fallbackKeyOf({ hashKey }: Topology): string | undefined {
  return hashKey && `${hashKey.high.toString(16)}-${hashKey.low.toString(16)}`
}

function unauthenticated(message: string): CacheError {
  return new CacheError('UNAUTHENTICATED', message)
}

function starting(): CacheError {
  return new CacheError('NOT_READY', 'the cluster is still starting: no topology is committed yet')
}
