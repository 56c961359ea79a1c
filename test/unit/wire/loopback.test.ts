import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { ByteWriter } from '../../../src/kernel/bytes.ts'
import type { CacheError } from '../../../src/kernel/errors.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'
import { beginFrame, FrameType, finishFrame } from '../../../src/wire/frames.ts'
import { LoopbackNetwork } from '../../../src/wire/loopback.ts'
import type { FrameHandler, FrameStream } from '../../../src/wire/transport.ts'

/** A virtual clock that lets the test decide whether the current event-loop turn has lasted too long. */
class HeldTime extends VirtualTime {
  readonly #isHeld: () => boolean

  constructor(isHeld: () => boolean) {
    super()
    this.#isHeld = isHeld
  }

  isLoopHeld(): boolean {
    return this.#isHeld()
  }
}

function frame(number: number): Uint8Array {
  const w = new ByteWriter(32)
  beginFrame(w, FrameType.cancel)
  w.uint32(number)
  return finishFrame(w)
}

describe('an in-process loopback stream', () => {
  it('delivers every frame once and in order, however often delivery yields to the event loop', async () => {
    const held = fc.array(fc.boolean(), { minLength: 1, maxLength: 40 })
    const bursts = fc.array(fc.nat(6), { minLength: 1, maxLength: 12 })
    await fc.assert(
      fc.property(held, bursts, async (answers, sizes) => {
        let asked = 0
        const time = new HeldTime(() => answers[asked++ % answers.length] as boolean)
        const network = new LoopbackNetwork(time)
        const echoed: number[] = []
        let ended: CacheError | undefined | 'open' = 'open'
        network.listen(
          'node:1',
          (_service, stream): FrameHandler => ({
            frame: (body) => void stream.send(frame(Buffer.from(body).readUInt32LE(1))),
            drained: () => {},
            closed: () => {},
          }),
        )
        const stream: FrameStream = network.dialer().open(
          'node:1',
          { service: 'cache' },
          {
            frame: (body) => void echoed.push(Buffer.from(body).readUInt32LE(1)),
            drained: () => {},
            closed: (error) => {
              ended = error
            },
          },
        )
        let sent = 0
        for (const size of sizes) {
          for (let i = 0; i < size; i++) stream.send(frame(sent++))
          await time.advance(1)
        }
        await time.advance(100)
        expect(echoed).toEqual(Array.from({ length: sent }, (_, i) => i))
        expect(ended).toBe('open')
        stream.close()
        await time.advance(100)
        expect(ended).toBeUndefined()
      }),
      { numRuns: 100 },
    )
  })
})
