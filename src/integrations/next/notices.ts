/**
 * Tells the other instances of an invalidation, so that it also holds for what they serve during a later outage of the cluster.
 * While the cluster answers, nothing depends on these messages. So their failures are not reported.
 */

import { inSharedContext } from '../../adapters/system/async-context.ts'
import type { Cache } from '../../client/cache.ts'
import { toCacheError } from '../../kernel/errors.ts'
import { sleep } from '../../kernel/sleep.ts'
import type { Durations } from './invalidations.ts'
import type { NextPorts } from './ports.ts'

const CHANNEL = 'next:invalidated'
const RETRY_MS = 1000

export interface Notice {
  readonly tags: readonly string[]
  readonly durations: Durations | undefined
}

export class Notices {
  readonly #ports: NextPorts
  readonly #onNotice: (notice: Notice) => void
  #isFollowing = false
  /** Access rules keep this process off the channel, or its cache is closed. */
  #isRefused = false

  constructor(ports: NextPorts, onNotice: (notice: Notice) => void) {
    this.#ports = ports
    this.#onNotice = onNotice
  }

  /** Only the first call counts. */
  follow(): void {
    if (this.#isFollowing) return
    this.#isFollowing = true
    void inSharedContext(() => this.#subscribe(), undefined)
  }

  /** This process hears it at once. Never rejects. */
  async send(notice: Notice): Promise<void> {
    this.#onNotice(notice)
    if (!this.#isRefused)
      await inSharedContext(() => this.#try((cache) => cache.publish(CHANNEL, notice)), undefined)
  }

  async #subscribe(): Promise<void> {
    while (!this.#isRefused && !(await this.#try((cache) => cache.subscribe(CHANNEL, this.#onNotice))))
      await sleep(this.#ports.scheduler, RETRY_MS)
  }

  async #try(call: (cache: Cache) => Promise<unknown>): Promise<boolean> {
    try {
      await call(await this.#ports.cache())
      return true
    } catch (error) {
      const { code } = toCacheError(error)
      this.#isRefused ||= code === 'PERMISSION_DENIED' || code === 'CLOSED'
      return false
    }
  }
}
