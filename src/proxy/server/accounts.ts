/**
 * Turns passwords into clients of the cluster. A password is a token, and only the nodes judge it.
 *
 * Invariants:
 * - A connection never acts with the proxy's own credentials. Without a password it gets a client that has none.
 * - Where a password is required, the proxy first makes sure that the cluster rejects a wrong one. A cluster without
 *   tokens ignores them, so every password would pass.
 */

import type { CacheClient } from '../../client/cache-client.ts'
import { CacheError, toCacheError } from '../../kernel/errors.ts'
import { randomHex } from '../../kernel/random.ts'
import type { Value } from '../data/values.ts'
import { ACCOUNT_IDLE_MS, ACCOUNTS_MAX, LOGINS_MAX } from '../limits.ts'
import { ReplyError } from '../resp/reply.ts'
import { Account, type AccountPorts } from './account.ts'

export interface AccountsPorts extends AccountPorts {
  /** `cluster`: a password is required if the cluster requires credentials. */
  readonly passwords: 'required' | 'cluster' | 'ignored'
  /** @param token empty for a client without any credentials */
  connect(token: string): Promise<CacheClient<Value>>
  /** Asks the health service of the nodes, which needs no token. */
  isMajorityMissing?(): Promise<boolean>
}

/** A login takes at most this long, and its account must stay open meanwhile. */
const LOGIN_GRACE_MS = 30_000

export class Accounts {
  readonly #ports: AccountsPorts
  /** By token. */
  readonly #open = new Map<string, Account>()
  readonly #opening = new Map<string, Promise<Account>>()
  #contact: Promise<void> | undefined
  #isClosed = false
  /** What the clients last knew, or what the last attempt to connect found. */
  #hasCluster = true
  needsPassword: boolean

  constructor(ports: AccountsPorts) {
    this.#ports = ports
    this.needsPassword = ports.passwords === 'required'
  }

  /** The account of connections without a password, if they are admitted. */
  get anonymous(): Account | undefined {
    return this.#open.get('')
  }

  /** Learns, once, whether the cluster requires credentials. @throws CacheError */
  contact(): Promise<void> {
    this.#contact ??= this.#firstContact().catch((error: unknown) => {
      this.#contact = undefined
      throw error
    })
    return this.#contact
  }

  /** @param token undefined for a connection that has given none */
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
      // The token may have expired or been revoked. Other failures do not concern the password.
      await known.client.has('login').catch((error: unknown) => {
        if (isUnauthenticated(error)) throw error
      })
      return known
    } catch (error) {
      if (isUnauthenticated(error)) refusePassword('the cluster does not accept it as a token')
      throw error
    }
  }

  /** Whether a node serves calls. One without a majority stays connected, and says that it refuses them. */
  async isReady(): Promise<boolean> {
    let isInContact = false
    for (const { client } of this.#open.values()) {
      const present = client.core.router.nodes.filter((link) => link.isPresent)
      if (client.status !== 'disconnected' && present.some((link) => !link.isRefusing)) return true
      isInContact ||= present.length > 0
    }
    if (isInContact || this.anonymous !== undefined) return false
    // Without a usable token, a refusal shows that the cluster can be reached.
    return this.contact()
      .then(() => this.#isAccepted(''))
      .then(
        async () => (await this.#ports.isMajorityMissing?.()) !== true,
        () => false,
      )
  }

  /** Whether the cluster serves, as far as is known. Unlike `isReady`, it asks no node and ignores short outages. */
  hasCluster(): boolean {
    // A client whose token has expired or was revoked is disconnected from a healthy cluster, too.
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
