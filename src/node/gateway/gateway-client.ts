/** A cache client inside the node, which passes values on without decoding them. It connects on first use. */

import { CacheClient } from '../../client/cache-client.ts'
import { RegionHandle } from '../../client/calls/target.ts'
import type { ClientCore, ClientPorts } from '../../client/client-core.ts'
import type { RawValue } from '../../client/codecs/raw-value.ts'
import type { TokenSource } from '../../client/connection/credentials.ts'
import { resolveSettings } from '../../client/options/client-options.ts'
import { RawClientCore } from '../../client/raw-client.ts'

const CONNECT_TIMEOUT_MS = 1_000

/** Returns the client of a region, limited to keys that begin with `prefix`. The name '' means the default region. */
export type RegionClients = (region: string, prefix?: string) => Promise<CacheClient<RawValue>>

export interface GatewayClientOptions {
  /** The client name that operators see. The default is `unary gateway`. */
  readonly name?: string
  /** Provides the identity with which the client acts. By default it acts as this process. */
  readonly token?: TokenSource
  /** The timeout of one call. The default is the same as for ordinary clients. */
  readonly timeoutMs?: number
}

export class GatewayClient {
  readonly #ports: ClientPorts
  readonly #address: string
  readonly #options: GatewayClientOptions
  #core: Promise<ClientCore> | undefined
  #closed = false

  /** @param address the address of the node in this process */
  constructor(ports: ClientPorts, address: string, options: GatewayClientOptions = {}) {
    this.#ports = ports
    this.#address = address
    this.#options = options
  }

  /** @throws CacheError NOT_READY or UNAVAILABLE while no cluster is reachable */
  async region(name: string, prefix = ''): Promise<CacheClient<RawValue>> {
    this.#core ??= this.#connect()
    let core: ClientCore
    try {
      core = await this.#core
    } catch (error) {
      this.#core = undefined
      throw error
    }
    const region = new RegionHandle(name === '' ? 'default' : name, prefix)
    // The region's record is looked up only to fail early, with a clear error, if the region does not exist.
    region.record(core.router.topology)
    return new CacheClient<RawValue>(core, region)
  }

  async close(): Promise<void> {
    this.#closed = true
    const core = await this.#core?.catch(() => undefined)
    await core?.close()
  }

  async #connect(): Promise<ClientCore> {
    const { name = 'unary gateway', timeoutMs, token } = this.#options
    const settings = resolveSettings({
      nodes: [this.#address],
      connectTimeout: CONNECT_TIMEOUT_MS,
      name,
      ...(token === undefined ? {} : { auth: { token } }),
      ...(timeoutMs === undefined ? {} : { timeout: timeoutMs }),
    })
    const core = new RawClientCore(this.#ports, settings)
    core.skipsLargeMessages = true
    try {
      await core.contact()
    } catch (error) {
      await core.close()
      throw error
    }
    if (this.#closed) await core.close()
    return core
  }
}
