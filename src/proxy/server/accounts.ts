/**
 * Maps the passwords of Redis connections to clients of the cluster. A password is a ringcache token, which only the
 * nodes verify.
 *
 * Invariants:
 * - A connection never acts with the proxy's own credentials. A connection without a password gets a client without
 *   credentials.
 * - If passwords are required, the proxy first makes sure that the cluster rejects a wrong password. A cluster that has
 *   no tokens configured ignores them, so every password would be accepted.
 */

import type { CacheClient } from '../../client/cache-client.ts'
import { CacheError, toCacheError } from '../../kernel/errors.ts'
import { randomHex } from '../../kernel/random.ts'
import type { Value } from '../data/values.ts'
import { ACCOUNT_IDLE_MS, ACCOUNTS_MAX, LOGINS_MAX } from '../limits.ts'
import { ReplyError } from '../resp/reply.ts'
import { Account, type AccountPorts } from './account.ts'

export interface AccountsPorts extends AccountPorts {
  /**
   * Whether connections need a password. With `cluster`, a password is needed only if the cluster requires credentials.
   */
  readonly passwords: 'required' | 'cluster' | 'ignored'
  /** Opens a client of the cluster. An empty `token` gives a client without any credentials. */
  connect(token: string): Promise<CacheClient<Value>>
  /** Returns whether the cluster lacks a majority, according to the nodes' health service, which needs no token. */
  isMajorityMissing?(): Promise<boolean>
}

/** An account without connections stays open for at least this long, because a slow login may be about to use it. */
const LOGIN_GRACE_MS = 30_000

export class Accounts {
  readonly #ports: AccountsPorts
  /** The open accounts, by token. */
  readonly #open = new Map<string, Account>()
  readonly #opening = new Map<string, Promise<Account>>()
  #contact: Promise<void> | undefined
  #isClosed = false
  /**
   * Whether the cluster was available at the last check. The value comes from a cache client's status or from a
   * connection attempt.
   */
  #hasCluster = true
  needsPassword: boolean

  constructor(ports: AccountsPorts) {
    this.#ports = ports
    this.needsPassword = ports.passwords === 'required'
  }

  /** The account for connections without a password, or undefined if such connections are not accepted. */
  get anonymous(): Account | undefined {
    return this.#open.get('')
  }

  /**
   * Contacts the cluster to find out whether it requires credentials. A successful result is reused. @throws CacheError
   */
  contact(): Promise<void> {
    this.#contact ??= this.#firstContact().catch((error: unknown) => {
      this.#contact = undefined
      throw error
    })
    return this.#contact
  }

  /**
   * Verifies a token and returns its account.
   * @param token the password, or undefined if the connection has not sent a password
   */
  async login(token: string | undefined): Promise<Account> {
    await this.contact()
    if (token === undefined || this.#ports.passwords === 'ignored') {
      if (this.anonymous === undefined) throw new ReplyError('NOAUTH Authentication required.')
      return this.anonymous
    }
    try {
      if (!/^[!-~]+$/.test(token)) return this.anonymous ?? refusePassword('it is not a token')
      const known = this.#open.get(token)
      if (known === undefined) return await this.#connect(token)
      known.usedMs = this.#ports.clock.monotonicMs()
      // Make a test call to find out whether the token has expired or been revoked. Ignore all errors except an
      // authentication failure, because they say nothing about the token.
      await known.client.has('login').catch((error: unknown) => {
        if (isUnauthenticated(error)) throw error
      })
      return known
    } catch (error) {
      if (isUnauthenticated(error)) refusePassword('the cluster does not accept it as a token')
      throw error
    }
  }

  /**
   * Returns whether any node serves calls. Being connected is not enough: a node without a majority stays connected,
   * but announces that it refuses calls.
   */
  async isReady(): Promise<boolean> {
    let isInContact = false
    for (const { client } of this.#open.values()) {
      const present = client.core.router.nodes.filter((link) => link.isPresent)
      if (client.status !== 'disconnected' && present.some((link) => !link.isRefusing)) return true
      isInContact ||= present.length > 0
    }
    if (isInContact || this.anonymous !== undefined) return false
    // No logged-in client is available for the check, so try to connect without credentials. Even a rejection proves
    // that the cluster is reachable.
    return this.contact()
      .then(() => this.#isAccepted(''))
      .then(
        async () => (await this.#ports.isMajorityMissing?.()) !== true,
        () => false,
      )
  }

  /**
   * Returns whether the cluster is available, as far as is known. Unlike `isReady`, this method sends no request and
   * ignores short outages.
   */
  hasCluster(): boolean {
    // Clients whose token has expired or was revoked are ignored, because they are disconnected even if the cluster is
    // healthy.
    const clients = Array.from(this.#open.values(), ({ client }) => client).filter(
      ({ core }) => !core.router.nodes.some((link) => link.operations.lastError?.code === 'UNAUTHENTICATED'),
    )
    if (clients.length > 0) this.#hasCluster = clients.some(({ status }) => status !== 'disconnected')
    return this.#hasCluster
  }

  /** Closes the clients that no connection has used for a while. */
  sweep(idleMs: number = ACCOUNT_IDLE_MS): void {
    const nowMs = this.#ports.clock.monotonicMs()
    for (const [token, account] of this.#open) {
      if (token === '' || account.users > 0 || nowMs - account.usedMs < idleMs) continue
      this.#open.delete(token)
      void account.client.close()
    }
  }

  /** The account that was opened last, whose token is the least likely to have expired. */
  get latest(): Account | undefined {
    return [...this.#open.values()].at(-1)
  }

  async close(): Promise<void> {
    this.#isClosed = true
    await Promise.all(Array.from(this.#open.values(), ({ client }) => client.close()))
  }

  async #firstContact(): Promise<void> {
    try {
      if (!this.needsPassword) return void (await this.#connect(''))
    } catch (error) {
      if (!isUnauthenticated(error)) throw error
    }
    if (await this.#isAccepted(`proxy-check-${randomHex(this.#ports.random, 32)}`))
      throw new CacheError(
        'CONFIGURATION',
        'the proxy needs passwords, but the cluster checks no tokens: add one with `ringcache token create`, and restart the nodes',
      )
    this.needsPassword = true
  }

  async #isAccepted(token: string): Promise<boolean> {
    try {
      await (await this.#openClient(token)).close()
      return true
    } catch (error) {
      if (isUnauthenticated(error)) return false
      throw error
    }
  }

  async #openClient(token: string): Promise<CacheClient<Value>> {
    try {
      const client = await this.#ports.connect(token)
      this.#hasCluster = true
      return client
    } catch (error) {
      if (isUnauthenticated(error)) this.#hasCluster = true
      else if (toCacheError(error).code === 'UNAVAILABLE') this.#hasCluster = false
      throw error
    }
  }

  #connect(token: string): Promise<Account> {
    const begun = this.#opening.get(token)
    if (begun !== undefined) return begun
    if (this.#open.size + this.#opening.size >= ACCOUNTS_MAX) this.sweep(LOGIN_GRACE_MS)
    if (this.#open.size + this.#opening.size >= ACCOUNTS_MAX || this.#opening.size >= LOGINS_MAX) {
      const reason = `the proxy serves at most ${ACCOUNTS_MAX} tokens, and checks ${LOGINS_MAX} new ones at a time`
      this.#ports.warn(`a password was refused, because ${reason}`)
      throw new ReplyError(`TRYAGAIN ${reason}`)
    }
    const opening = this.#openClient(token)
      .then(async (client) => {
        if (this.#isClosed) await client.close()
        const account = new Account(client, token, this.#ports)
        this.#open.set(token, account)
        return account
      })
      .finally(() => this.#opening.delete(token))
    this.#opening.set(token, opening)
    return opening
  }
}

function isUnauthenticated(error: unknown): boolean {
  return toCacheError(error).code === 'UNAUTHENTICATED'
}

function refusePassword(why: string): never {
  throw new ReplyError(
    `WRONGPASS invalid username-password pair or user is disabled. The password is wrong: ${why}`,
  )
}
