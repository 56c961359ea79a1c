/**
 * Fuzz targets for ringcache's own HTTP/2 frame parser, at both the accepting and the connecting end. The outcome must
 * be the same however the input is split into chunks.
 */

import { deepStrictEqual } from 'node:assert'
import { EventEmitter } from 'node:events'
import type { Socket } from 'node:net'
import { AcceptedDirect, DialledDirect } from '../../../src/adapters/grpc/direct/direct-ends.ts'
import * as frames from '../../../src/adapters/grpc/direct/frames.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import { Http2Frame, http2Frame } from '../../support/protocol/raw-http2.ts'
import { type Target, target } from '../target.ts'

type End = 'node' | 'dialler'

/**
 * The length to which inputs are truncated. Every control frame fits into this length. A longer input could trigger a
 * flow-control window update, whose timing would depend on how the input is split.
 */
const INPUT_BYTES_MAX = 2048

/** A fake socket that records every write and completes it immediately. */
class InstantSocket extends EventEmitter {
  readonly writableLength = 0
  destroyed = false
  written = ''
  read = (): null => null
  resume(): void {}
  cork(): void {}
  uncork(): void {}

  write(bytes: Buffer, done?: () => void): void {
    this.written += bytes.toString('hex')
    done?.()
  }

  destroy(): void {
    this.destroyed = true
  }
}

/**
 * Feeds the input to one endpoint of a connection in chunks of `pieceBytes`. Returns the data that the endpoint
 * delivers, the bytes that it writes back, and any error.
 */
function outcomeOf(end: End, input: Uint8Array, pieceBytes: number): { effects: string[]; error: unknown } {
  const fake = new InstantSocket()
  const socket = fake as unknown as Socket
  const carrier = end === 'node' ? new AcceptedDirect(socket) : new DialledDirect(socket, 'node:1', 'cache')
  let delivered = ''
  carrier.start({
    missingBytes: 0,
    data: (bytes, start, stop) => {
      delivered += String.fromCharCode(...bytes.subarray(start, stop))
      return stop
    },
    drained(): void {},
    ended: () => {
      delivered += '(end)'
    },
    closed(): void {},
  })
  carrier.ping(() => {})
  for (let at = 0; at < input.length && !fake.destroyed; at += pieceBytes)
    fake.emit('data', input.subarray(at, at + pieceBytes))
  const error: unknown = Reflect.get(carrier, 'broken')
  return { effects: [delivered, fake.written, String(error)], error }
}

function directTarget(end: End, first: readonly Buffer[], last: Buffer): Target {
  const data = (text: string): Buffer => http2Frame(Http2Frame.data, 0, 1, Buffer.from(text))
  const usual = [data('a'), frames.PING, data('x'.repeat(40)), frames.windowUpdates(20_000), frames.PING_ACK]
  return target<string[]>({
    name: `direct-${end}`,
    samples: () => [
      Buffer.concat([...first, ...usual, last]),
      Buffer.concat([...first, data('b'), frames.goAway(0xb, 0, 'too many')]),
    ],
    refusals: ['PROTOCOL_ERROR'],
    read: (whole) => {
      const input = whole.subarray(0, INPUT_BYTES_MAX)
      const { effects, error } = outcomeOf(end, input, INPUT_BYTES_MAX)
      // A chunk size of 1 splits the input at every possible position.
      for (const pieceBytes of [1, 7]) deepStrictEqual(outcomeOf(end, input, pieceBytes).effects, effects)
      if (error instanceof CacheError) throw error
      return effects
    },
  })
}

export const directTargets: readonly Target[] = [
  directTarget('node', [], frames.END_OF_DATA),
  directTarget('dialler', [frames.SETTINGS_ACK, frames.RESPONSE], frames.TRAILERS),
]
