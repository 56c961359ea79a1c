import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { Announcements } from '../../../src/sites/announcements.ts'
import type { AnnouncementsAnswer } from '../../../src/wire/site-requests.ts'

const at = (site: number, sequence: number) => ({ site, epoch: 1, sequence })
const NOTHING = { generation: 0, record: 0 }

/**
 * Builds a page of the tag invalidations that sites have announced. The announcement at index n gets n + 1 as both its
 * sequence number and its logical timestamp (`invalidationStamp`).
 */
function pageOf(log: readonly (readonly [site: number, tag: string])[], from = 0): AnnouncementsAnswer {
  const announced = log.map(([site, tag], n) => ({
    announcement: { site, position: at(site, n + 1), invalidationStamp: n + 1 },
    tag: Buffer.from(tag),
  }))
  const place = { generation: 1, record: log.length }
  return { place, lost: [], announced: announced.slice(from), highest: log.length + 1 }
}

test('a tag invalidation affects a value from another site only if that site wrote the value without knowing of it', async () => {
  const announcement = fc.tuple(fc.constantFrom(1, 2), fc.constantFrom('a', 'b', 'c', 'd', ''))
  const property = fc.property(
    fc.array(announcement),
    fc.nat(10),
    fc.nat(10),
    fc.nat(10),
    (log, one, two, cut) => {
      const known = new Announcements()
      // Simulates two overlapping reads of the announcements, of which the later read is answered first.
      for (const page of [pageOf(log), pageOf(log.slice(0, cut))]) known.add(NOTHING, page)
      const isUnseen = ([site]: readonly [number, string], n: number) => n >= (site === 1 ? one : two)
      const first = log.findIndex(isUnseen)
      const ofOthers = (first < 0 ? log.length : first) + 1
      const isConcerned = log.filter(isUnseen).some(([, tag]) => tag === 'a' || tag === '')
      expect(known.stampsOf([at(1, one), at(2, two)], ['a'])).toEqual({
        ofOwn: isConcerned ? ofOthers : log.length + 1,
        ofOthers,
      })
    },
  )
  await fc.assert(property)
})

test("a site assumes that an invalidation affects every tag once it has forgotten the invalidation's details", () => {
  const known = new Announcements()
  known.add(NOTHING, pageOf(Array.from({ length: 20_000 }, (_, n) => [1, `tag ${n}`])))
  expect(known.stampsOf([at(1, 100)], ['tag 200'])?.ofOwn).toBeLessThanOrEqual(201)
  expect(known.stampsOf([at(1, 15_000)], ['tag 200'])?.ofOwn).toBe(20_001)
  known.add(known.place, { place: known.place, lost: [at(2, 5)], announced: [], highest: 20_001 })
  expect(known.stampsOf([at(1, 15_000), at(2, 4)], ['tag 200'])?.ofOwn).toBe(0)
})

test('after a takeover, values from other sites get no logical timestamp until the tag invalidations are reread', () => {
  const known = new Announcements()
  known.add(NOTHING, pageOf([[1, 'a']]))
  const before = known.place
  const begun = { place: { generation: 2, record: 7 }, lost: [], announced: [], highest: undefined }
  expect(known.add(before, begun)).toBe(false)
  expect(known.add(before, pageOf([[1, 'a']], 1))).toBe(false)
  expect(known.stampsOf([], [])).toBeUndefined()
  expect(known.add(known.place, { ...begun, highest: 3 })).toBe(true)
  expect(known.stampsOf([], ['a'])).toEqual({ ofOwn: 3, ofOthers: 3 })
})
