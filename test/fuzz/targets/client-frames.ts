/**
 * Fuzz targets for the frames between clients and nodes, and for the envelope that wraps every frame. REQUEST frames
 * have a separate target.
 */

import { MessageWriter } from '../../../src/adapters/grpc/message-framing.ts'
import { readAttachedEntry } from '../../../src/client/calls/shown-entry.ts'
import { RegionHandle } from '../../../src/client/calls/target.ts'
import { readVersion } from '../../../src/client/operations/entry.ts'
import { ByteReader, ByteWriter } from '../../../src/kernel/bytes.ts'
import { beginFrame, FrameType, finishFrame, openFrame } from '../../../src/wire/frames.ts'
import {
  decodeError,
  decodeHello,
  decodeWelcome,
  encodeError,
  encodeHello,
  encodeWelcome,
} from '../../../src/wire/handshake.ts'
import { type ListedLock, readListedLock, writeListedLock } from '../../../src/wire/locks.ts'
import { type ReceivedMessage, readMessage } from '../../../src/wire/messages.ts'
import { readTagList, readTracked, type Tracked, writeTracked } from '../../../src/wire/results.ts'
import { MessageCollector } from '../../support/clients/message-collector.ts'
import type { Target } from '../target.ts'
import { target } from '../target.ts'
import { golden } from './golden.ts'

/** The region to which the decoded entries belong. */
const REGION = new RegionHandle('default', '')

/** Returns a reader that starts after the frame's type byte. */
const readerAfterType = (body: Uint8Array): ByteReader => new ByteReader(body, Math.min(1, body.length))

const hello = target({
  name: 'HELLO',
  headBytes: 5,
  samples: () => golden('frames.txt', 'HELLO'),
  refusals: ['PROTOCOL_ERROR', 'VERSION_MISMATCH'],
  read: (body) => decodeHello(readerAfterType(body)),
  write: (message) => openFrame(encodeHello(message)),
})

const welcome = target({
  name: 'WELCOME',
  headBytes: 3,
  samples: () => golden('frames.txt', 'WELCOME'),
  refusals: ['PROTOCOL_ERROR'],
  read: (body) => decodeWelcome(readerAfterType(body)),
  write: (message) => openFrame(encodeWelcome(message)),
})

const error = target({
  name: 'ERROR',
  headBytes: 1,
  samples: () => golden('frames.txt', 'ERROR'),
  refusals: ['PROTOCOL_ERROR'],
  read: (body) => {
    const { code, message } = decodeError(readerAfterType(body))
    return { code, message }
  },
  write: ({ code, message }) => openFrame(encodeError(code, message)),
})

const locks = target<readonly ListedLock[]>({
  name: 'answers to LOCKS',
  samples: () => {
    const w = new ByteWriter(64)
    const holder = { client: '0102030401020304', number: 7 }
    for (const key of ['lock-0', 'é'])
      writeListedLock(w, Buffer.from(key), {
        token: { epoch: 1, sequence: 9 },
        holder,
        leftMs: 300,
        waiting: 2,
      })
    return [w.toBytes()]
  },
  refusals: ['PROTOCOL_ERROR'],
  read: (body) => untilEnd(body, readListedLock),
  write: (listed) => {
    const w = new ByteWriter(64)
    for (const lock of listed) writeListedLock(w, Buffer.from(lock.key), lock)
    return w.toBytes()
  },
})

const kept = target<readonly Tracked[]>({
  name: 'TRACKED',
  samples: () => [...golden('near.txt', 'RESPONSE kept')].map((body) => body.slice(10)),
  refusals: ['PROTOCOL_ERROR'],
  read: (body) => untilEnd(body, readTracked),
  write: (all) => {
    const w = new ByteWriter(64)
    for (const { partition, record, freshMs, leaseMs, tags } of all) {
      writeTracked(w, partition, record, freshMs, leaseMs)
      w.varint(tags.length)
      for (const tag of tags) w.text(tag)
    }
    return w.toBytes()
  },
})

const messages = target({
  name: 'MESSAGE',
  headBytes: 1,
  samples: () => golden('messages.txt', 'MESSAGE'),
  refusals: ['PROTOCOL_ERROR'],
  read: (body) => {
    const r = readerAfterType(body)
    const found: unknown[] = []
    while (r.remaining > 0) {
      const subscription = r.varint()
      const lost = r.varint()
      const message = {} as ReceivedMessage
      if (lost === 0) readMessage(r, message)
      found.push({ subscription, lost, ...message })
    }
    return found
  },
})

/** The fuzz target for decoding the existing entry, which a node returns when a conditional write fails. */
const shown = target({
  name: 'shown entries',
  samples: () =>
    golden('conversation.txt', 'RESPONSE set if absent', 'RESPONSE set if of a version').map((body) =>
      body.slice(10),
    ),
  refusals: ['PROTOCOL_ERROR'],
  read: (body) => {
    const r = new ByteReader(body)
    readAttachedEntry(r, undefined, REGION, 'key')
    return r.remaining > 0 ? [readVersion(r, ''), readTagList(r)] : []
  },
})

const envelope = target({
  name: 'envelopes',
  samples: () =>
    [0, 1, 127, 300].map((bytes) => {
      const w = new ByteWriter(8)
      beginFrame(w, FrameType.request)
      w.raw(new Uint8Array(bytes))
      return finishFrame(w)
    }),
  refusals: ['PROTOCOL_ERROR'],
  read: openFrame,
  write: (body) => {
    const w = new ByteWriter(8)
    beginFrame(w, FrameType.request)
    w.length--
    w.raw(body)
    return finishFrame(w)
  },
})

/**
 * The fuzz target for gRPC's message framing. The first byte of an input sets the size of the chunks in which the rest
 * arrives.
 */
const framing = target<readonly Uint8Array[]>({
  name: 'gRPC messages',
  samples: () => {
    const writer = new MessageWriter()
    const framed = [0, 3, 200].flatMap((bytes) => [...writer.frame(new Uint8Array(bytes).fill(7))])
    return [1, 4, 255].map((piece) => Uint8Array.of(piece, ...framed))
  },
  refusals: ['PROTOCOL_ERROR'],
  read: (input) => {
    const reader = new MessageCollector(100_000)
    const piece = Math.max(1, input[0] ?? 1)
    for (let at = 1; at < input.length; at += piece) reader.push(input.subarray(at, at + piece))
    return reader.messages
  },
  write: (found) => {
    const writer = new MessageWriter()
    return Uint8Array.of(13, ...found.flatMap((message) => [...writer.frame(message)]))
  },
})

function untilEnd<T>(body: Uint8Array, readOne: (r: ByteReader) => T): T[] {
  const r = new ByteReader(body)
  const all: T[] = []
  while (r.remaining > 0) all.push(readOne(r))
  return all
}

export const clientFrames: readonly Target[] = [
  hello,
  welcome,
  error,
  locks,
  kept,
  messages,
  shown,
  envelope,
  framing,
]
