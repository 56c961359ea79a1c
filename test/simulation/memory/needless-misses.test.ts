/** Tests that moving partitions and removing many entries cost a full cache few misses beyond the unavoidable ones. */

import { expect, it } from 'vitest'
import { addedMissShare, COURSES, type Draw, drawOf, EVENTS } from '../../harness/needless-misses.ts'
import { isFull } from '../../support/runner/test-size.ts'

const FIRST_SEED = Number(process.env['MISSES_SEED'] ?? 1)
const EVENT_NAMES = Object.keys(EVENTS).filter((name) => name !== 'repeated restarts')

/**
 * The misses that an event may add, as a share of the entries. When a partition moves, `s3-fifo` loses its ghost queue
 * and its use counts, and `w-tinylfu` its frequency sketch.
 */
const MOVE_SHARE_MAX = { lru: 0.03, fifo: 0.03, 's3-fifo': 0.15, 'w-tinylfu': 0.35 }
const REMOVAL_SHARE_MAX = 0.03

const draws: Draw[] = [
  { ...drawOf(1, 'a rolling restart'), policy: 'lru', limit: 'entries', skew: 0.9 },
  { ...drawOf(2, 'an invalidation by tag'), policy: 'lru', limit: 'bytes', skew: 0.7 },
]
if (isFull) {
  draws.push({ ...drawOf(3, 'a warm start'), policy: 'lru', limit: 'bytes', skew: 0.9 })
  draws.push(...[...EVENT_NAMES, ...EVENT_NAMES].map((event, at) => drawOf(FIRST_SEED + at, event)))
}

it.for(draws)('$event adds few misses to a full $policy region (limit: $limit, seed $seed)', async (draw) => {
  const isRemoval = EVENTS[draw.event]?.reference !== undefined
  expect(await addedMissShare(draw)).toBeLessThan(isRemoval ? REMOVAL_SHARE_MAX : MOVE_SHARE_MAX[draw.policy])
})

it.runIf(isFull).for(COURSES)('repeated restarts add few misses to an lru region with %s', async (course) => {
  const draw = {
    ...drawOf(FIRST_SEED, 'repeated restarts'),
    policy: 'lru',
    limit: 'entries',
    skew: 1.1,
    onceShare: 0,
    course,
  } as const
  expect(await addedMissShare(draw, 'misses')).toBeLessThan(0.05)
})
