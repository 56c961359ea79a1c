import { gzipSync } from 'node:zlib'
import { expect, it } from 'vitest'
import {
  HeartbeatRestorer,
  HeartbeatShortener,
  type WrittenMessage,
} from '../../../src/integrations/kafka/heartbeats.ts'
import { heartbeat } from '../../support/processes/heartbeat.ts'

const NOW_MS = 1_800_000_000_000
/** The overhead that Kafka stores with each message: the batch header, the record header and a key. */
const STORED_BYTES = 61 + 8 + 16

function written(messages: readonly Uint8Array[]): WrittenMessage[] {
  const shortener = new HeartbeatShortener()
  return messages.flatMap((message) => shortener.shorten(message) ?? [])
}

const hex = (messages: readonly Uint8Array[]): string[] =>
  messages.map((one) => Buffer.from(one).toString('hex'))
const restored = (all: readonly WrittenMessage[]): string[] => hex(new HeartbeatRestorer().restore(all))

it('two idle linked sites write less than 23 MB of heartbeats to Kafka per day', () => {
  const seconds = 120
  const bytes = written(Array.from({ length: seconds }, (_, s) => heartbeat(NOW_MS + 1000 * s)))
    .map(({ isRepeat, bytes }) => STORED_BYTES + (isRepeat ? bytes : gzipSync(bytes)).length)
    .reduce((a, b) => a + b)
  expect((2 * bytes * 86_400) / seconds).toBeLessThan(23e6)
})

it('a Kafka reader skips all but the last of consecutive equal heartbeats', () => {
  const other = Buffer.from('changes')
  const sent = [heartbeat(1), heartbeat(2), heartbeat(3), other, heartbeat(4), heartbeat(5, 1)]
  expect(restored(written(sent))).toEqual(hex(sent.slice(2)))
})

it('a Kafka reader drops a "repeat the last heartbeat" message if the original heartbeat was lost', () => {
  const all = written([heartbeat(1), heartbeat(2, 1), heartbeat(3, 1), heartbeat(4, 1)])
  expect(all.map(({ isRepeat }) => isRepeat)).toEqual([false, false, true])
  expect(restored(all.toSpliced(1, 1))).toEqual(hex([heartbeat(1)]))
  expect(restored(all.slice(2))).toEqual([])
})
