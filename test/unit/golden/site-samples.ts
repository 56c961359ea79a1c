/**
 * Golden samples of the messages for regions that are linked to other sites, at protocol version 7 and feature level 7.
 */

import { writeEffectHead, writeNote } from '../../../src/features/sites/site-notes.ts'
import { ByteReader, ByteWriter } from '../../../src/kernel/bytes.ts'
import { Effect, EffectKind, readEffect, writeInvalidation } from '../../../src/replication/log/effects.ts'
import { FRAME_HEADROOM } from '../../../src/wire/frames.ts'
import type { Layout } from '../../../src/wire/layouts.ts'
import { beginRequest, Flag, Opcode, writeOperationStart } from '../../../src/wire/operations.ts'
import {
  removal,
  SECTION,
  type Section,
  SITE_MESSAGE,
  type SiteChange,
} from '../../../src/wire/site-changes.ts'
import * as wire from '../../../src/wire/site-requests.ts'
import type { Sample } from './golden-file.ts'

const bytes = (text: string): Uint8Array => new TextEncoder().encode(text)
const position = { epoch: 3, sequence: 300 }
const from = { epoch: 2, sequence: 200 }
const seen = [{ site: 2, epoch: 1, sequence: 70 }]
const timeMs = 1_800_000_000_000
const origin = { site: 1, clusterId: 'c0ffee', regionId: 4, partitionCount: 1024 }
const value = {
  codec: 3,
  tagCount: 1,
  tags: bytes('\x04news'),
  isOld: false,
  tagsSeen: seen,
  bytes: bytes('hello'),
}
const change: SiteChange = {
  kind: 'set',
  position,
  timeMs,
  seen,
  name: bytes('key'),
  expiresAtMs: timeMs + 9000,
  graceMs: 500,
  value,
}
const KINDS = [
  'delete',
  'dropped',
  'stale',
  'expiry',
  'clear',
  'restart',
  'tag',
  'regionTag',
  'regionRestart',
] as const
const changes = [change, { ...change, kind: 'load' }, { ...change, kind: 'copy' }] as const
const section: Section = {
  stream: 7,
  from,
  to: position,
  asOfMs: timeMs,
  changes: [...changes, ...KINDS.map((kind) => removal(kind, bytes('k'), position))],
}
const place = { stream: 7, read: position, record: 12, partitionEpoch: 3 }
const rival = { site: 'eu', timeMs, codec: 3, bytes: bytes('a') }
const announcement = { site: 1, position, invalidationStamp: 9 }
const counts = { lagMs: 600, silentMs: 500, imported: 4, gaps: 3, conflicts: 2, dropped: 1 }

export interface LayoutSample {
  readonly name: string
  readonly layout: Layout<unknown>
  readonly value: unknown
}

function sample<T>(name: string, layout: Layout<T>, given: NoInfer<T>): LayoutSample {
  // The cast is safe, because the layout only ever encodes `given` or a value that it has decoded itself.
  return { name, layout: layout as Layout<unknown>, value: given }
}

export const SITE_LAYOUTS: readonly LayoutSample[] = [
  sample('section', SECTION, section),
  sample('message', SITE_MESSAGE, {
    format: 1,
    region: 'sessions',
    origin,
    newestSite: 2,
    id: 77,
    part: 1,
    parts: 2,
    bytes: bytes('…'),
  }),
  sample('feed request', wire.FEED_REQUEST, {
    site: 1,
    waitMs: 250,
    tagsSeen: seen,
    places: [{ place, delivered: from }],
    receivers: [],
  }),
  sample('feed answer', wire.FEED_ANSWER, {
    wallMs: timeMs,
    parts: [{ place, state: 'behind', from, to: position, changes: [{ change, large: from }] }],
    tagsSeen: seen,
    conflicts: [{ key: bytes('key'), version: position, winner: rival, loser: { ...rival, site: 'us' } }],
  }),
  sample('import request', wire.IMPORT_REQUEST, {
    origin,
    partitions: [{ partition: 7, partitionEpoch: 5 }],
    sections: [
      { section: { ...section, changes: [change] }, isFirst: true, stamps: [{ ofOwn: 9, ofOthers: 8 }] },
    ],
  }),
  sample('tag import request', wire.TAG_IMPORT_REQUEST, {
    origin,
    step: 'finish',
    from,
    to: position,
    asOfMs: timeMs,
    changes: 2,
    restart: position,
    tags: [{ tag: bytes('news'), position }],
  }),
  sample('tag import answer', wire.TAG_IMPORT_ANSWER, { cursor: from, announcement, clears: true }),
  sample('announcements request', wire.ANNOUNCEMENTS_PLACE, { generation: 5, record: 12 }),
  sample('announcements answer', wire.ANNOUNCEMENTS_ANSWER, {
    place: { generation: 5, record: 13 },
    lost: seen,
    announced: [{ announcement, tag: bytes('news') }],
    highest: 10,
  }),
  sample('announce request', wire.ANNOUNCE_REQUEST, { staleMs: 500, tags: [bytes('news')] }),
  sample('copy request', wire.COPY_REQUEST, { key: bytes('key'), mayBeLarge: true, sites: [] }),
  sample('copy answer', wire.COPY_ANSWER, { outcome: 'large', bytes: 70_000 }),
  sample('status', wire.SITE_STATUS, [{ region: 'sessions', site: 'us', ...counts }]),
]

export function siteSamples(): Sample[] {
  const layouts = SITE_LAYOUTS.map(({ name, layout, value }) => ({
    name,
    bytes: wire.encode(layout, value),
    read: (written: Uint8Array) => wire.decode(layout, written),
    value,
  }))
  return [...layouts, ...requests(), notedEffect(), ...logRecords()]
}

function requests(): Sample[] {
  const request = (
    name: keyof typeof Opcode,
    flags: number,
    numbers: readonly number[],
    last: readonly number[] = [],
  ): Sample => {
    const w = new ByteWriter(64)
    beginRequest(w, 0, 0, 1)
    writeOperationStart(w, Opcode[name], flags, 0)
    for (const number of numbers) w.varint(number)
    w.blob(wire.encode(wire.ANNOUNCEMENT, announcement))
    for (const number of last) w.uint32(number)
    return { name: `REQUEST ${name}`, bytes: w.bytes.slice(FRAME_HEADROOM, w.length) }
  }
  const plain = ['feed', 'import', 'announce', 'importTags', 'announcements', 'copy', 'siteStatus'] as const
  return [
    ...plain.map((name) => request(name, 0, [4, 5, 7])),
    request('importUploaded', 0, [4, 5, 1, 0x6b, 8], [6]),
    request('invalidateAnnounced', Flag.tags, [4, 1, 7, 5, 500, 1, 1, 0x74]),
    invalidateRequest(),
  ]
}

/** A client sends INVALIDATE to each partition if it does not know yet that the region has sites. */
function invalidateRequest(): Sample {
  const w = new ByteWriter(64)
  beginRequest(w, 0, 0, 7)
  writeOperationStart(w, Opcode.invalidate, Flag.tags, 0)
  for (const number of [0, 1, 0, 7, 0, 1]) w.varint(number)
  w.text('news')
  return { name: 'REQUEST invalidate', bytes: w.toBytes().subarray(FRAME_HEADROOM) }
}

function notedEffect(): Sample {
  const w = new ByteWriter(64)
  writeNote(w, {
    site: 1,
    kind: 'regionTag',
    position,
    timeMs,
    seen,
    tagsSeen: seen,
    invalidationStamp: 9,
    staleMs: 500,
  })
  writeEffectHead(w, EffectKind.unchanged, 4, bytes('news'))
  const read = (written: Uint8Array): number[] => {
    const effect = new Effect()
    readEffect(new ByteReader(written), effect)
    return [effect.kind, effect.regionId, effect.keyEnd - effect.keyStart, effect.noteEnd - effect.noteStart]
  }
  return { name: 'effect with a note', bytes: w.toBytes(), read, value: [EffectKind.unchanged, 4, 4, 22] }
}

function logRecords(): Sample[] {
  const plain = new ByteWriter(16)
  writeEffectHead(plain, EffectKind.unchanged, 4, bytes('key'))
  const tag = new ByteWriter(32)
  writeInvalidation(tag, EffectKind.tagInvalidated, undefined, 4, bytes('news'), timeMs, 500, 8)
  const effects = { note: notedEffect().bytes, unchanged: plain.toBytes(), tagInvalidated: tag.toBytes() }
  return Object.entries(effects).map(([name, effect]) => {
    const w = new ByteWriter(64)
    w.varint(0)
    w.varint(1)
    w.uint48(300)
    w.varint(1)
    w.blob(effect)
    return { name: `log ${name}`, bytes: w.toBytes() }
  })
}
