/** Runs the examples from the guide's chapter on warming against an embedded cache. */

import { EventEmitter } from 'node:events'
import { expect, it, vi } from 'vitest'
import { Warmer } from '../../../src/warming/index.ts'
import { examples, openCache, run } from '../repository/guide-examples.ts'

it.for(examples('ts').filter(({ name }) => name.startsWith('warming: ')))(
  "the guide's example $name runs without errors",
  async (example) => {
    const user = (id: number) => ({ id, name: ['Ada', 'Grace'][id - 1] })
    const db = {
      activeUsers: async () => [1, 2].map(user),
      findUser: async (id: number) => user(id),
      findUsers: async (ids: number[]) => ids.map(user),
    }
    const cache = await openCache()
    const onError = vi.fn()
    const warmer = new Warmer(cache, { onError })
    await run(example, { Warmer, cache, warmer, db, load: () => new Map(), emitter: new EventEmitter() })
    await warmer.close()
    expect(onError).not.toHaveBeenCalled()
  },
)
