import { describe, expect, it } from 'vitest'
import { SimulatedHost } from '../../../src/testing/simulated-host.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'

describe('a simulated host', () => {
  it('runs overdue timers before network input when it resumes after a pause', async () => {
    const time = new VirtualTime()
    const host = new SimulatedHost('a', time)
    const ran: string[] = []
    host.after(250, () => {
      ran.push('probe timeout')
      host.nextTurn(() => ran.push('two turns later'))
    })
    time.after(10, () => host.pause())
    time.after(20, () => host.receive(() => ran.push('ack')))
    time.after(2000, () => host.resume())
    await time.advance(1999)
    expect(ran).toEqual([])
    await time.advance(10)
    expect(ran).toEqual(['probe timeout', 'ack', 'two turns later'])
  })

  it.each([
    ['more input arrives', false],
    ['it is paused again and more input arrives', true],
  ])('delivers input in order after resuming from a pause, even if %s', async (_, pausesAgain) => {
    const time = new VirtualTime()
    const host = new SimulatedHost('a', time)
    const ran: string[] = []
    host.pause()
    host.receive(() => ran.push('first'))
    host.resume()
    if (pausesAgain) host.pause()
    host.receive(() => ran.push('second'))
    await time.advance(1)
    host.resume()
    await time.advance(1)
    expect(ran).toEqual(['first', 'second'])
  })

  it('runs neither the timers of a crashed process nor timers that were cancelled during a pause', async () => {
    const time = new VirtualTime()
    const host = new SimulatedHost('a', time)
    const ran: string[] = []
    host.after(10, () => ran.push('first life'))
    host.crash()
    const timer = host.after(20, () => ran.push('cancelled'))
    host.after(21, () => ran.push('kept'))
    host.pause()
    await time.advance(100)
    timer.cancel()
    host.resume()
    await time.advance(1)
    expect(ran).toEqual(['kept'])
  })

  it('has a clock that runs fast or slow, and timers that follow it', async () => {
    const time = new VirtualTime()
    const host = new SimulatedHost('a', time)
    await time.advance(1000)
    host.setClockRate(1.05)
    let firedMs = 0
    host.after(1050, () => {
      firedMs = time.monotonicMs()
    })
    await time.advance(2000)
    expect(firedMs).toBeCloseTo(2000)
    expect(host.monotonicMs()).toBeCloseTo(3100)
    host.setClockRate(0.95)
    await time.advance(1000)
    expect(host.monotonicMs()).toBeCloseTo(4050)
  })

  it('leaves its monotonic clock unchanged when its wall clock jumps', async () => {
    const time = new VirtualTime()
    const host = new SimulatedHost('a', time)
    const [wall, monotonic] = [host.wallMs(), host.monotonicMs()]
    host.jumpWallClock(-60_000)
    await time.advance(10)
    expect(host.wallMs() - wall).toBeCloseTo(-59_990)
    expect(host.monotonicMs() - monotonic).toBe(10)
  })

  it('stops its clocks while it is suspended, and its timers keep their remaining delay', async () => {
    const time = new VirtualTime()
    const host = new SimulatedHost('a', time)
    const ran: [string, number][] = []
    const note = (what: string) => (): void => {
      ran.push([what, time.monotonicMs()])
    }
    host.after(100, note('due while suspended'))
    host.after(5000, note('due later'))
    await time.advance(40)
    const clocks = [host.monotonicMs(), host.wallMs()]
    host.suspend()
    time.after(500, () => host.receive(note('frame')))
    await time.advance(3000)
    expect([host.monotonicMs(), host.wallMs()]).toEqual(clocks)
    expect(ran).toEqual([])
    host.resume()
    expect([host.monotonicMs(), host.wallMs()]).toEqual(clocks)
    host.after(10, note('armed since'))
    await time.advance(6000)
    expect(ran).toEqual([
      ['frame', 3040],
      ['armed since', 3050],
      ['due while suspended', 3100],
      ['due later', 8000],
    ])
    expect(host.monotonicMs()).toBe(6040)
    expect(host.wallMs() - (clocks[1] as number)).toBe(6000)
  })
})
