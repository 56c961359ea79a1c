/** Golden samples of `update`, which protocol version 13 adds. */

import { ByteReader, ByteWriter } from '../../../src/kernel/bytes.ts'
import { FRAME_HEADROOM } from '../../../src/wire/frames.ts'
import {
  beginRequest,
  Opcode,
  Operation,
  readOperation,
  writeOperationStart,
  writeTarget,
} from '../../../src/wire/operations.ts'
import { keyIn, recordConversation } from './conversation.ts'
import type { Sample } from './golden-file.ts'

export async function updateSamples(): Promise<Sample[]> {
  const key = keyIn(0, 'key')
  const samples = await recordConversation((client) => [
    ['set', () => client.set(key, 1, { ttl: 60_000, grace: 1000, tags: ['news'] })],
    ['update', () => client.update<number>(key, (count = 0) => count + 1)],
    ['update that deletes', () => client.update(key, (_, context) => context.delete())],
  ])
  // These requests begin with a prefix, so they get another name than those whose first opcode the tests read.
  const updates = samples.filter(({ name }) => /^(REQUEST|log).* update/.test(name))
  return [
    turnSample(),
    ...updates.map((sample) => ({ ...sample, name: sample.name.replace('REQUEST', 'prefixed') })),
  ]
}

function turnSample(): Sample {
  const w = new ByteWriter(64)
  beginRequest(w, 1, 1, 0)
  writeOperationStart(w, Opcode.turn, 0, 0)
  writeTarget(w, 0, 1, Uint8Array.of(107), 0, 1)
  for (const field of [7, 25, 2000]) w.varint(field)
  const read = (bytes: Uint8Array): number[] => {
    const op = new Operation()
    readOperation(new ByteReader(bytes, 10), op)
    return [op.token, op.leaseMs, op.windowMs]
  }
  return { name: 'REQUEST turn', bytes: w.toBytes().subarray(FRAME_HEADROOM), read, value: [7, 25, 2000] }
}
