/**
 * Serves unary calls and streams on behalf of their callers. Each caller has a client inside the node, which presents
 * the caller's identity in a token signed by this node (security/caller-token.ts). So the ordinary client sessions
 * alone decide what a caller may do, here and on the nodes that own the keys.
 *
 * Callers with the same name and roles share a client. Clients that nobody uses are closed when there are too many.
 */

import { CacheError } from '../../kernel/errors.ts'
import type { TransferBudget } from '../../kernel/memory/transfer-budget.ts'
import type { Callers } from '../../security/callers.ts'
import type { Identity } from '../../security/identity.ts'
import type { CacheCalls, CallContext } from '../../wire/services/cache-service.ts'
import { Gateway } from './gateway.ts'
import type { GatewayClient, RegionClients } from './gateway-client.ts'

/** Above this many clients, unused ones are closed. */
const CACHED_CLIENTS_TARGET = 64
const CLIENTS_MAX = 512
const AUTH_READY_TIMEOUT_MS = 1_000

interface CachedClient {
  readonly client: GatewayClient
  activeCalls: number
}

export interface CallerGatewaysPorts {
  readonly callers: Callers
  /** Opens a client that acts with the caller's identity. */
  open(identity: Identity): GatewayClient
  readonly valueBytesMax: number
  readonly transfers?: TransferBudget | undefined
}

export class CallerGateways {
  readonly #ports: CallerGatewaysPorts
  /** The clients by the caller's name and roles, least recently used first. */
  readonly #clients = new Map<string, CachedClient>()

  constructor(ports: CallerGatewaysPorts) {
    this.#ports = ports
  }

  /** Number of clients. */
  get size(): number {
    return this.#clients.size
  }

  readonly call: CacheCalls<Identity> = (method, request, context, caller) =>
    this.use(caller, (clients) => {
      const gateway = new Gateway(clients, this.#ports.valueBytesMax, this.#ports.transfers)
      const serve = gateway[method] as (request: object, call: CallContext) => Promise<object>
      return serve.call(gateway, request, context)
    })

  /** Calls `run` with the caller's client, and keeps that client open until `run` has ended. */
  async use<T>(caller: Identity, run: (clients: RegionClients) => Promise<T>): Promise<T> {
    await this.#ports.callers.ready(AUTH_READY_TIMEOUT_MS)
    const cached = this.#clientOf(caller)
    cached.activeCalls++
    try {
      return await run((region, prefix) => cached.client.region(region, prefix))
    } finally {
      cached.activeCalls--
    }
  }

  async close(): Promise<void> {
    const clients = [...this.#clients.values()].map(({ client }) => client.close())
    this.#clients.clear()
    await Promise.all(clients)
  }

  #clientOf(identity: Identity): CachedClient {
    const { name, roles, proof } = identity
    const key = JSON.stringify([name, proof, ...[...roles].sort()])
    const existing = this.#clients.get(key)
    if (existing !== undefined) {
      this.#clients.delete(key)
      this.#clients.set(key, existing)
      return existing
    }
    if (this.#clients.size >= CACHED_CLIENTS_TARGET) this.#closeUnused()
    if (this.#clients.size >= CLIENTS_MAX)
      throw new CacheError('OVERLOADED', `${CLIENTS_MAX} callers use this node at once: try again later`)
    const opened = { client: this.#ports.open(identity), activeCalls: 0 }
    this.#clients.set(key, opened)
    return opened
  }

  #closeUnused(): void {
    for (const [key, { client, activeCalls }] of this.#clients) {
      if (this.#clients.size < CACHED_CLIENTS_TARGET) return
      if (activeCalls > 0) continue
      this.#clients.delete(key)
      void client.close()
    }
  }
}
