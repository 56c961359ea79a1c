/** Lets grpc-js look up the advertised names of nodes through the queue of the process (kernel/name-lookups.ts). */

import { isIP } from 'node:net'
import { experimental, status } from '@grpc/grpc-js'
import { parseAddress } from '../../kernel/address.ts'
import { socketOptions } from '../system/connect-socket.ts'

const SCHEME = 'ringcache-advertised'

/** Returns the target under which a channel of grpc-js reaches the address. */
export function advertisedTarget(address: string): string {
  const host = parseAddress(address)?.host
  if (host === undefined || isIP(host) !== 0) return address
  experimental.registerResolver(SCHEME, AdvertisedResolver)
  return `${SCHEME}:${address}`
}

class AdvertisedResolver implements experimental.Resolver {
  readonly #address: string
  readonly #listener: experimental.ResolverListener
  #lookup: AbortController | undefined

  constructor({ path }: experimental.GrpcUri, listener: experimental.ResolverListener) {
    this.#address = path
    this.#listener = listener
  }

  static getDefaultAuthority({ path }: experimental.GrpcUri): string {
    return path
  }

  updateResolution(): void {
    const address = parseAddress(this.#address)
    if (address === undefined || this.#lookup !== undefined) return
    this.#lookup = new AbortController()
    const { signal } = this.#lookup
    const { host, port, lookup } = socketOptions({ ...address, isAdvertised: true }, signal)
    lookup(host, { all: true }, (error, found) => {
      if (signal.aborted) return
      this.#lookup = undefined
      const result =
        error || typeof found === 'string'
          ? experimental.statusOrFromError<experimental.Endpoint[]>({
              code: status.UNAVAILABLE,
              details: `Name resolution failed for ${host}`,
            })
          : experimental.statusOrFromValue(found.map((ip) => ({ addresses: [{ host: ip.address, port }] })))
      this.#listener(result, {}, null, '')
    })
  }

  destroy(): void {
    this.#lookup?.abort()
    this.#lookup = undefined
  }
}
