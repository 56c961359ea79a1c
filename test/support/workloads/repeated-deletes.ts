/**
 * A client repeats a delete that has failed in an outage. This module records each repeat in the history as a delete of
 * its own, with its real times and result, so that the checker excuses no other loss of the key.
 */

import type { Cache } from '../../../src/client/cache.ts'
import type { CacheClient } from '../../../src/client/cache-client.ts'
import { Target } from '../../../src/client/calls/target.ts'
import { RepeatedDelete } from '../../../src/client/removals/repeats.ts'
import type { CacheError } from '../../../src/kernel/errors.ts'
import type { HistoryRecorder } from '../../../src/testing/history.ts'

export interface RepeatPorts {
  readonly cache: Cache
  readonly recorder: HistoryRecorder
  readonly process: number
  violation(what: string): void
}

/** Records the repeats in the region of `cache`. Each failed unconditional delete allows one successful repeat. */
export function recordRepeats({ cache, recorder, process, violation }: RepeatPorts): void {
  const allowed = new Map<string, number>()
  const allowIfFailed = <T>(keys: readonly string[], call: Promise<T>): Promise<T> => {
    call.catch(() => {
      for (const key of keys) allowed.set(key, (allowed.get(key) ?? 0) + 1)
    })
    return call
  }
  const [deleteOne, deleteMany] = [cache.delete.bind(cache), cache.mdelete.bind(cache)]
  cache.delete = (key, options) =>
    allowIfFailed(options?.when === undefined ? [key] : [], deleteOne(key, options))
  cache.mdelete = (keys, options) => allowIfFailed(keys as string[], deleteMany(keys, options))

  const { core, handle } = cache as CacheClient
  const { router } = core
  const submit = router.submit.bind(router)
  const isOfRegion = (call: RepeatedDelete): boolean => {
    const target = new Target(router.topology)
    call.locate(0, target)
    return target.regionId === handle.record(router.topology).regionId
  }
  router.submit = (call, slot) => {
    if (call instanceof RepeatedDelete && isOfRegion(call)) {
      const key = call.keyOf()
      const open = recorder.begin(process, key, 'delete')
      call.promise.then(
        (existed) => {
          open.ok({ existed: existed === true })
          const left = allowed.get(key) ?? 0
          if (left === 0) violation(`a delete of ${key} was repeated more often than it has failed`)
          else allowed.set(key, left - 1)
        },
        ({ outcome }: CacheError) => (outcome === 'none' ? open.fail() : open.unknown()),
      )
    }
    submit(call, slot)
  }
}
