/** Golden samples of the frames that nodes and clients exchange to keep near caches up to date. */

import { NearStream } from '../../../src/client/near-caches/near-stream.ts'
import { TaggedEntries } from '../../../src/client/near-caches/tagged-entries.ts'
import { Engine } from '../../../src/engine/engine.ts'
import { EntryDraft } from '../../../src/engine/entry-draft.ts'
import { NearCacheTracker } from '../../../src/features/near-caches/near-cache-tracker.ts'
import { NearFeed } from '../../../src/features/near-caches/near-feed.ts'
import { UnacknowledgedChanges } from '../../../src/features/near-caches/unacknowledged-changes.ts'
import { ByteReader, ByteWriter } from '../../../src/kernel/bytes.ts'
import { MemoryAccount } from '../../../src/kernel/memory/memory-account.ts'
import { Replica } from '../../../src/replication/state/replicas/replica.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'
import { FrameType, openFrame } from '../../../src/wire/frames.ts'
import { Codec } from '../../../src/wire/operations.ts'
import { readTracked, Status, writeTimes } from '../../../src/wire/results.ts'
import type { Sample } from './golden-file.ts'

const HASH_KEY = { low: 1, high: 2 }
const REQUEST_ID = 7
const text = (value: string): Uint8Array => new Uint8Array(Buffer.from(value))

export function nearSamples(): readonly Sample[] {
  const time = new VirtualTime()
  const memory = new MemoryAccount(64 * 1024 * 1024)
  const engine = new Engine({ hashKey: HASH_KEY, memory })
  engine.addRegion(1, { policy: 'lru' })
  engine.addPartition(5)
  engine.setPrimary(5, true)
  const unacknowledged = new UnacknowledgedChanges(time, time)
  const tracker = new NearCacheTracker(unacknowledged)
  const results = new ByteWriter(64)
  const feed = new NearFeed({
    clock: time,
    scheduler: time,
    engine,
    tracker,
    unacknowledged,
    results,
    flushSoon: () => {},
  })
  feed.takesValues = true
  const key = text('user:1')
  const draft = new EntryDraft().clear()
  Object.assign(draft, {
    partition: 5,
    regionId: 1,
    key,
    keyEnd: key.length,
    versionEpoch: 1,
    versionSequence: 9,
  })
  draft.hash = engine.hashKey(1, key, 0, key.length)
  draft.value = text('Ada')
  draft.valueEnd = draft.value.length
  draft.codec = Codec.text
  draft.tags = text('\u0003vip')
  draft.tagsEnd = draft.tags.length
  draft.tagCount = 1
  const entry = engine.put(draft)

  /** Builds a sample of a RESPONSE frame that contains the output of `write`. */
  const response = (name: string, write: () => void): Sample => {
    results.clear()
    results.uint8(FrameType.response)
    results.uint32(0)
    write()
    return { name: `RESPONSE ${name}`, bytes: results.toBytes() }
  }
  const replica = new Replica(5, 1, 0, 0, [0])
  const samples = [
    response('kept', () => feed.track(replica, draft.hash, REQUEST_ID, entry, 60_000, undefined)),
    response('replaced', () => feed.offerEntry(1, entry)),
    response('changed', () => feed.changed(1)),
    response('forgotten', () => feed.onKeysUntracked(5, undefined)),
    response('forgotten region', () => feed.onKeysUntracked(5, 1)),
    response('invalidated', () => feed.invalidated(5, 1, text('vip'))),
    response('kept in a coherent region', () => feed.track(replica, draft.hash, REQUEST_ID, entry, 0, 1)),
  ]
  unacknowledged.close()
  // Builds a sample of the timings of a traced operation. The sample belongs in this file because timings, like
  // near-cache notices, follow a result in a RESPONSE frame.
  const times = response('times of a traced operation', () => writeTimes(results, REQUEST_ID, 0.25, 1.5))
  return [...samples, ...clientSamples(samples), times]
}

/** Returns the frames that a client sends after it has processed `notices`. */
function clientSamples(notices: readonly Sample[]): Sample[] {
  const stream = new NearStream({
    sentMs: (atMs) => atMs,
    tagged: new TaggedEntries(),
    replace: () => false,
    events: { onKeyChanged: () => {}, onTagInvalidated: () => {}, onTrackingEnded: () => {} },
  })
  for (const { bytes } of notices) {
    const r = new ByteReader(bytes, 5)
    const [id, status] = [r.uint32(), r.uint8()]
    if (status === Status.tracked) readTracked(new ByteReader(bytes, r.at))
    stream.applyNotice(status, id, r)
  }
  const fence = stream.fence(1, 5)
  const store = { drop: () => {} }
  for (const record of [1, 300]) stream.used({ store, key: 'k', fence, record } as never)
  const body = (message: Uint8Array | undefined): Uint8Array => openFrame(message ?? new Uint8Array(0))
  return [
    { name: 'TOLD', bytes: body(stream.takeAcknowledgement()) },
    { name: 'USED', bytes: body(stream.takeReport({ regions: [], keys: [] })) },
  ]
}
