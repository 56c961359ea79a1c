/**
 * Serves unary calls and streams on behalf of their callers. Each caller has a client inside the node, which presents
 * the caller's identity in a token signed by this node (security/caller-token.ts). So the ordinary client sessions
 * alone decide what a caller may do, here and on the nodes that own the keys.
 *
 * Callers with the same name and roles share a client. Clients that nobody uses are closed when there are too many.
 */

import { CacheError } from '../../kernel/errors.ts'
import type { Callers } from '../../security/callers.ts'
import type { Identity } from '../../security/identity.ts'
import type { CacheCalls, CallContext } from '../../wire/cache-service.ts'
import { Gateway } from './gateway.ts'
import type { GatewayClient, RegionClients } from './gateway-client.ts'

/** Above this many clients, unused ones are closed. */
const CLIENTS_CACHED = 64
const CLIENTS_MAX = 512
const READY_MS = 1_000

interface CallerGateway {
  readonly client: GatewayClient
  calls: number
}

export interface CallerGatewaysPorts {
  readonly callers: Callers
  /** Opens a client that acts with the caller's identity. */
  open(identity: Identity): GatewayClient
  readonly valueBytesMax: number
}

export class CallerGateways {
  readonly #ports: CallerGatewaysPorts
  /** The clients by the caller's name and roles, least recently used first. */
  readonly #gateways = new Map<string, CallerGateway>()

  constructor(ports: CallerGatewaysPorts) {
    this.#ports = ports
  }

  /** Number of clients. */
  get size(): number {
    return this.#gateways.size
  }

  readonly call: CacheCalls<Identity> = (method, request, context, caller) =>
    this.use(caller, (clients) => {
      const gateway = new Gateway(clients, this.#ports.valueBytesMax)
      const serve = gateway[method] as (request: object, call: CallContext) => Promise<object>
      return serve.call(gateway, request, context)
    })

  /** The caller's client stays open until `run` has ended. */
  async use<T>(caller: Identity, run: (clients: RegionClients) => Promise<T>): Promise<T> {
    await this.#ports.callers.ready(READY_MS)
    const used = this.#gatewayOf(caller)
    used.calls++
    try {
      return await run((region, prefix) => used.client.region(region, prefix))
    } finally {
      used.calls--
    }
  }

  async close(): Promise<void> {
    const clients = [...this.#gateways.values()].map(({ client }) => client.close())
    this.#gateways.clear()
    await Promise.all(clients)
  }

  #gatewayOf(identity: Identity): CallerGateway {
    const { name, roles, proof } = identity
    const key = JSON.stringify([name, proof, ...[...roles].sort()])
    const known = this.#gateways.get(key)
    if (known !== undefined) {
      this.#gateways.delete(key)
      this.#gateways.set(key, known)
      return known
    }
    if (this.#gateways.size >= CLIENTS_CACHED) this.#closeUnused()
    if (this.#gateways.size >= CLIENTS_MAX)
      throw new CacheError('OVERLOADED', `${CLIENTS_MAX} callers use this node at once: try again later`)
    const opened = { client: this.#ports.open(identity), calls: 0 }
    this.#gateways.set(key, opened)
    return opened
  }

  #closeUnused(): void {
    for (const [key, { client, calls }] of this.#gateways) {
      if (this.#gateways.size < CLIENTS_CACHED) return
      if (calls > 0) continue
      this.#gateways.delete(key)
      void client.close()
    }
  }
}
