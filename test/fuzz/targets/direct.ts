/** The frames of the direct path, as each end reads them. Wherever the bytes are cut, the outcome must be the same. */

import { deepStrictEqual } from 'node:assert'
import type { Socket } from 'node:net'
import { Duplex } from 'node:stream'
import { AcceptedDirect, DialledDirect } from '../../../src/adapters/grpc/direct/direct-ends.ts'
import * as frames from '../../../src/adapters/grpc/direct/frames.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import { Http2Frame, http2Frame } from '../../support/raw-http2.ts'
import { type Target, target } from '../target.ts'

type End = 'node' | 'dialler'

/** All that an end does with its input. */
interface Outcome {
  readonly delivered: number[]
  readonly written: string[]
  hasEnded: boolean
  error: Error | undefined
}

function outcomeOf(end: End, pieces: readonly Uint8Array[]): Outcome {
  const outcome: Outcome = { delivered: [], written: [], hasEnded: false, error: undefined }
  const write = (bytes: Buffer, _: string, done: () => void): void => {
    // When the window is renewed depends on the cuts.
    if (bytes[3] !== Http2Frame.windowUpdate) outcome.written.push(bytes.toString('hex'))
    done()
  }
  const socket = new Duplex({ read(): void {}, write }) as Socket
  const carrier = end === 'node' ? new AcceptedDirect(socket) : new DialledDirect(socket, 'node:1', 'cache')
  carrier.start({
    data: (bytes, start, stop) => {
      for (let at = start; at < stop; at++) outcome.delivered.push(bytes[at] as number)
      return stop
    },
    drained(): void {},
    ended: () => {
      outcome.hasEnded = true
    },
    closed(): void {},
  })
  carrier.ping(() => {})
  for (const piece of pieces) socket.emit('data', piece)
  outcome.error = Reflect.get(carrier, 'broken')
  return outcome
}

function piecesOf(input: Uint8Array, bytes: number): Uint8Array[] {
  return Array.from({ length: Math.ceil(input.length / bytes) }, (_, i) =>
    input.subarray(i * bytes, (i + 1) * bytes),
  )
}

function directTarget(end: End, first: readonly Buffer[], last: Buffer): Target {
  const data = (text: string): Buffer => http2Frame(Http2Frame.data, 0, 1, Buffer.from(text))
  const usual = [data('a'), frames.PING, data('x'.repeat(40)), frames.windowUpdates(20_000), frames.PING_ACK]
  return target<Outcome>({
    name: `direct-${end}`,
    samples: () => [
      Buffer.concat([...first, ...usual, last]),
      Buffer.concat([...first, data('b'), frames.goAway(0xb, 0, 'too many')]),
    ],
    refusals: ['PROTOCOL_ERROR'],
    read: (input) => {
      // The fuzzer does not wait for the window, so no piece may be larger than that.
      const whole = outcomeOf(end, piecesOf(input, 32_768))
      const comparable = ({ error, ...rest }: Outcome): object => ({ ...rest, error: error?.message })
      // Single bytes cut the input at every position.
      deepStrictEqual(comparable(outcomeOf(end, piecesOf(input, 1))), comparable(whole))
      if (whole.error instanceof CacheError) throw whole.error
      return whole
    },
  })
}

export const directTargets: readonly Target[] = [
  directTarget('node', [], frames.END_OF_DATA),
  directTarget('dialler', [frames.SETTINGS_ACK, frames.RESPONSE], frames.TRAILERS),
]
