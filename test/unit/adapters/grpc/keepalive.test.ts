import { expect, it, onTestFinished, vi } from 'vitest'
import { Keepalive } from '../../../../src/adapters/grpc/keepalive.ts'

/** Returns a fake connection that never receives data, and that a `Keepalive` watches. */
function silentConnection(expectsData: boolean) {
  vi.useFakeTimers()
  const connection = { expectsData, takeActivity: () => false, ping: vi.fn(), thawed: vi.fn() }
  const keepalive = new Keepalive()
  keepalive.watch(connection)
  onTestFinished(() => {
    keepalive.unwatch(connection)
    vi.useRealTimers()
  })
  return connection
}

it('Keepalive waits 30 s before pinging a connection on which no data is expected', () => {
  const { ping } = silentConnection(false)
  vi.advanceTimersByTime(29_900)
  expect(ping).not.toHaveBeenCalled()
  vi.advanceTimersByTime(100)
  expect(ping).toHaveBeenCalledOnce()
})

it('Keepalive pings the connection of an idle client within 6 s', () => {
  const { ping } = Object.assign(silentConnection(false), { isResting: true })
  vi.advanceTimersByTime(5000)
  expect(ping).not.toHaveBeenCalled()
  vi.advanceTimersByTime(1000)
  expect(ping).toHaveBeenCalledOnce()
})

it('Keepalive pings within 2 s if expected data does not arrive, even after a long idle time', () => {
  const connection = silentConnection(false)
  vi.advanceTimersByTime(10_000)
  connection.expectsData = true
  vi.advanceTimersByTime(1000)
  expect(connection.ping).not.toHaveBeenCalled()
  vi.advanceTimersByTime(1000)
  expect(connection.ping).toHaveBeenCalledOnce()
})
