/**
 * Golden samples of searches and of the logical timestamps (stamps) that order writes and tag invalidations, at
 * protocol version 7 and feature level 7.
 */

import type { CacheClient } from '../../../src/client/cache-client.ts'
import { WHOLE_TABLE } from '../../../src/engine/engine.ts'
import { ByteWriter } from '../../../src/kernel/bytes.ts'
import {
  invalidationStampFrames,
  mergeInvalidationStamps,
} from '../../../src/replication/followers/invalidation-stamp-frames.ts'
import { FRAME_HEADROOM, FrameType } from '../../../src/wire/frames.ts'
import { beginRequest, Opcode, writeOperationStart } from '../../../src/wire/operations.ts'
import { writeAsked } from '../../../src/wire/searches.ts'
import { newEngine } from '../../support/snapshots/snapshot-world.ts'
import { keyIn, recordConversation, type Step } from './conversation.ts'
import type { Sample } from './golden-file.ts'

export async function searchSamples(): Promise<Sample[]> {
  return [...(await recordConversation(steps)), prefixSample(), ...invalidationStampSamples()]
}

function steps(client: CacheClient): Step[] {
  const key = keyIn(0, 'key')
  return [
    ['set with a tag', () => client.set(key, 'old', { tags: 'news' })],
    ['invalidateTags', () => client.invalidateTags(['news', 'é'], { mode: 'stale', expireAfter: 5000 })],
    ['set with a stamp', () => client.set(key, 'new')],
    ['pattern that finds nothing', () => client.invalidate('pattern', 'none*')],
  ]
}

/**
 * Builds a prefix search by hand, because a client sends this request only to clusters with more partitions than the
 * recorded conversation has.
 */
function prefixSample(): Sample {
  const w = new ByteWriter(64)
  beginRequest(w, 0, 0, 1)
  writeOperationStart(w, Opcode.findPrefix, 0, 0)
  w.varint(1)
  writeAsked(w, [0, 200], () => 3)
  w.text('app:')
  return { name: 'REQUEST search for a prefix', bytes: w.bytes.slice(FRAME_HEADROOM, w.length) }
}

function invalidationStampSamples(): Sample[] {
  const clock = { monotonicMs: () => 1000, wallMs: () => 0 }
  const engine = newEngine()
  engine.invalidationStamps.stampTags([0x0102_0304], 0, 0)
  engine.invalidationStamps.stampTags([0x8000_0001], 5000, 0, [
    { bytes: Buffer.from('user:'), isPrefix: true },
  ])
  const key = Buffer.from('user:1')
  const read = (body: Uint8Array): number[] => {
    const other = newEngine()
    mergeInvalidationStamps({ engine: other, clock }, body)
    return [0x0102_0304, 0x8000_0001, 5].map((hash) =>
      other.invalidationStamps.freshness(hash, 0, key, 0, key.length, 1000),
    )
  }
  return Object.entries({
    MARKS: FrameType.invalidationStamps,
    HELD_MARKS: FrameType.heldInvalidationStamps,
  }).flatMap(([name, type]) =>
    [...invalidationStampFrames({ engine, clock }, type, WHOLE_TABLE)].map((frame) => ({
      name,
      bytes: frame.slice(FRAME_HEADROOM),
      read,
      value: [2, 1, 0],
    })),
  )
}
