/** Fuzz targets for the frames between nodes: handshake, replication, takeover, catch-up, control and gossip. */

import { TagInvalidations } from '../../../src/engine/tag-invalidations.ts'
import { ByteReader, ByteWriter } from '../../../src/kernel/bytes.ts'
import { Effect, readEffect } from '../../../src/replication/log/effects.ts'
import { FrameType, openFrame } from '../../../src/wire/frames.ts'
import { decodeControl, encodeControl } from '../../../src/wire/peers/control-frames.ts'
import { decodeGossip, encodeGossip } from '../../../src/wire/peers/gossip-frames.ts'
import { decodeMemoryQuota, encodeMemoryQuota } from '../../../src/wire/peers/memory-quota-frame.ts'
import {
  decodeAck,
  decodePeerHello,
  decodePeerWelcome,
  decodeResume,
  decodeStage,
  encodeAck,
  encodePeerHello,
  encodePeerWelcome,
  encodeResume,
} from '../../../src/wire/peers/peer-frames.ts'
import {
  decodeAsk,
  decodeCompare,
  decodeCompared,
  decodeFetchTail,
  decodePositions,
  decodeSyncBegin,
  decodeSyncState,
  decodeTailHead,
  decodeVerified,
  decodeVerify,
  encodeAsk,
  encodeCompare,
  encodeCompared,
  encodeFetchTail,
  encodePositions,
  encodeSyncBegin,
  encodeSyncState,
  encodeVerified,
  encodeVerify,
  readSyncName,
} from '../../../src/wire/peers/replica-frames.ts'
import { decodeSilence, encodeSilence } from '../../../src/wire/peers/silence-frames.ts'
import { type Target, target } from '../target.ts'
import { golden } from './golden.ts'

/** Builds the fuzz target for a frame type that has its own decoder and, optionally, its own encoder. */
function frame<T>(name: string, decode: (r: ByteReader) => T, encode?: (message: T) => Uint8Array): Target {
  return target<T>({
    name,
    headBytes: 1,
    samples: () => golden('frames.txt', name),
    refusals: ['PROTOCOL_ERROR', 'VERSION_MISMATCH'],
    read: (body) => decode(new ByteReader(body, Math.min(1, body.length))),
    ...(encode === undefined ? {} : { write: (message: T) => openFrame(encode(message)) }),
  })
}

const control = target({
  name: 'control',
  headBytes: 1,
  samples: () => golden('frames.txt', 'control'),
  refusals: ['PROTOCOL_ERROR'],
  read: (body) => decodeControl(body[0] ?? 0, new ByteReader(body, Math.min(1, body.length))),
  write: (message) => openFrame(encodeControl(message)),
})

const gossip = target({
  name: 'gossip',
  headBytes: 1,
  samples: () => golden('frames.txt', 'gossip'),
  refusals: ['PROTOCOL_ERROR'],
  read: decodeGossip,
  write: ({ topology, message }) => openFrame(encodeGossip(topology, message)),
})

/** The fuzz target for replication log records. Each sample begins with the record's header. */
const log = target({
  name: 'log',
  headBytes: 10,
  samples: () => golden('conversation.txt', 'log'),
  refusals: ['PROTOCOL_ERROR'],
  read: (body) => {
    const r = new ByteReader(body, Math.min(10, body.length))
    const effects: Effect[] = []
    while (r.remaining > 0) {
      const effect = new Effect()
      readEffect(r, effect)
      effects.push(effect)
    }
    return effects
  },
})

const invalidations = target({
  name: 'tag invalidations',
  samples: () => {
    const tags = new TagInvalidations()
    const pending = { regionId: 1, tag: Uint8Array.of(0x76, 0x69, 0x70), timeMs: 1000, graceMaxMs: 0 }
    for (let i = 1; i <= 20; i++) tags.add({ ...pending, sequence: i }, i * 77_777, i - 3)
    const w = new ByteWriter(256)
    tags.write(w)
    return [w.toBytes()]
  },
  refusals: ['PROTOCOL_ERROR'],
  read: (body) => TagInvalidations.read(new ByteReader(body)),
  write: (tags) => {
    const w = new ByteWriter(256)
    tags.write(w)
    return w.toBytes()
  },
})

export const peerFrames: readonly Target[] = [
  frame('PEER_HELLO', decodePeerHello, encodePeerHello),
  frame('PEER_WELCOME', decodePeerWelcome, encodePeerWelcome),
  frame('RESUME', decodeResume, encodeResume),
  frame('ACK', decodeAck, ({ frameNumber, rejected }) => encodeAck(frameNumber, rejected)),
  frame('STAGE', decodeStage),
  frame('ASK', decodeAsk, encodeAsk),
  frame('POSITIONS', decodePositions, encodePositions),
  frame('FETCH_TAIL', decodeFetchTail, encodeFetchTail),
  frame('TAIL', decodeTailHead),
  frame(
    'SYNC_BEGIN',
    (r) => ({ name: readSyncName(r), begin: decodeSyncBegin(r) }),
    ({ name, begin }) => encodeSyncBegin(name, begin),
  ),
  frame('SYNC_STATE', decodeSyncState, encodeSyncState),
  frame('COMPARE', decodeCompare, encodeCompare),
  frame('COMPARED', decodeCompared, encodeCompared),
  frame('VERIFY', decodeVerify, encodeVerify),
  frame('VERIFIED', decodeVerified, encodeVerified),
  frame('SILENCE', decodeSilence, (silence) => encodeSilence(FrameType.silence, silence)),
  frame('MEMORY_QUOTA', decodeMemoryQuota, encodeMemoryQuota),
  control,
  gossip,
  log,
  invalidations,
]
