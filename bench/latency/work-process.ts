/** The process that causes the long work, so that its own CPU time does not delay the measured calls. */

import { setTimeout as sleep } from 'node:timers/promises'
import { serveMethods } from '../../test/harness/remote-process.ts'
import type { Setup } from './deployment.ts'
import { redisWork } from './redis-work.ts'
import { ringcacheWork } from './ringcache-work.ts'
import type { WorkName, Works } from './work.ts'

export interface Methods {
  /** Fills the cache, and returns the kinds of work that the subject has. */
  open: { params: Setup; result: string[] }
  prepare: { params: WorkName; result: undefined }
  /** Returns how long the work took, if that is not the duration of this call. */
  run: { params: WorkName; result: number | undefined }
}

let works: Works = {}

serveMethods<Methods>({
  async open(setup) {
    works = setup.subject === 'redis' ? redisWork(setup) : await ringcacheWork(setup)
    works.nothing = { run: () => sleep(Math.min(8000, setup.entries / 100), { workedMs: Number.NaN }) }
    await works.fill?.run()
    return Object.keys(works)
  },
  prepare: async (name) => void (await works[name]?.prepare?.()),
  async run(name) {
    const result = await works[name]?.run()
    return result instanceof Object && 'workedMs' in result ? Number(result.workedMs) : undefined
  },
})
