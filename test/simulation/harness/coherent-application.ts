/**
 * Simulates an application that uses a coherent region, with or without a near cache. All its operations, including
 * near cache hits, are recorded in a history that must be linearizable.
 */

import { integerBetween, uniform } from '../../../src/kernel/random.ts'
import { recordRepeats } from '../../support/workloads/repeated-deletes.ts'
import { type RecordingPorts, recordCall } from './recorded-call.ts'

const COHERENT_KEYS: readonly string[] = ['coherent-0', 'coherent-1']

export class CoherentApplication {
  readonly #ports: RecordingPorts
  hits = 0

  constructor(ports: RecordingPorts) {
    this.#ports = ports
    recordRepeats(ports)
  }

  async run(enough: () => boolean): Promise<void> {
    const { cache, host, random, thinkMaxMs, fresh } = this.#ports
    while (!enough()) {
      await new Promise<void>((resolve) => host.after(uniform(random) * thinkMaxMs, resolve))
      const key = COHERENT_KEYS[integerBetween(random, 0, COHERENT_KEYS.length - 1)] as string
      const dice = uniform(random)
      if (dice < 0.8) {
        if (cache.peek(key) !== undefined) this.hits++
        await recordCall(this.#ports, key, 'get', {}, async () => ({
          value: ((await cache.get(key)) ?? null) as number | null,
        }))
      } else if (dice < 0.93) {
        const value = fresh()
        await recordCall(this.#ports, key, 'set', { value }, async () => {
          await cache.set(key, value)
          return {}
        })
      } else {
        await recordCall(this.#ports, key, 'delete', {}, async () => ({ existed: await cache.delete(key) }))
      }
    }
  }
}
