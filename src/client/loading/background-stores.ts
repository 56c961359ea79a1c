/**
 * Tracks the requests that finish a load after `getOrSet` has returned (`returnEarly`). Most store the loaded value.
 * Others remove the entry, or release the lease to load it. Later calls for the key wait for them
 * (order/call-order.ts), and so does `close`. Each request ends within its `cacheTimeout`.
 *
 * The number and size of these requests are bounded. At the limit, `getOrSet` waits for its request, so the application
 * cannot produce values faster than the cluster stores them.
 */

import type { RegionHandle } from '../calls/target.ts'
import type { ClientCore } from '../client-core.ts'
import type { FeatureHooks } from '../features.ts'

export const BACKGROUND_STORES_MAX = 1024
export const BACKGROUND_BYTES_MAX: number = 16 * 1024 * 1024

export function backgroundStores(core: ClientCore): BackgroundStores {
  return new BackgroundStores(core)
}

export class BackgroundStores implements FeatureHooks {
  readonly #core: ClientCore
  readonly #countMax: number
  readonly #completions = new Set<Promise<void>>()
  #bytes = 0

  constructor(core: ClientCore) {
    this.#core = core
    // Half of `maxPending` is left for the calls that the application awaits.
    this.#countMax = Math.min(BACKGROUND_STORES_MAX, Math.floor(core.pending.max / 2))
  }

  /** Lets a submitted request finish in the background. Returns false if the caller has to wait for it instead. */
  admit(region: RegionHandle, key: string, request: Promise<unknown>, bytes: number): boolean {
    const { status, router } = this.#core
    if (this.#completions.size >= this.#countMax || this.#bytes + bytes > BACKGROUND_BYTES_MAX) return false
    if (status.state === 'closed') return false
    const onSettled = (): void => {
      this.#completions.delete(completion)
      this.#bytes -= bytes
    }
    const completion = request.then(onSettled, onSettled)
    this.#completions.add(completion)
    this.#bytes += bytes
    router.order.holdUntil(region, key, completion)
    return true
  }

  async beforeClose(): Promise<void> {
    await Promise.all(this.#completions)
  }
}
