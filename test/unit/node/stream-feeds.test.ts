import { expect, it } from 'vitest'
import { systemScheduler } from '../../../src/adapters/system/scheduler.ts'
import { CacheError, type ErrorCode } from '../../../src/kernel/errors.ts'
import { Outbox } from '../../../src/node/gateway/outbox.ts'
import { FEEDS, type FeedPorts } from '../../../src/node/gateway/stream-feeds.ts'

/** @param client needs only the one method that its feed calls */
function portsWith(client: object): FeedPorts {
  return {
    client: client as FeedPorts['client'],
    outbox: new Outbox((_, sent) => sent(), { bytes: 0 }),
    options: {},
    ended: Promise.resolve(),
    fail: () => {},
    scheduler: systemScheduler,
    valueBytesMax: 1024,
    noteAllocated: () => {},
  }
}

/**
 * Runs a watch feed on a fake client. Each call of `watch` takes the next item of `outcomes`. An error code makes the
 * call fail, and `pause` returns a watch that ends at once.
 */
async function feed(outcomes: (ErrorCode | 'pause')[]): Promise<{ code: unknown; cursors: unknown[] }> {
  const cursors: unknown[] = []
  const watch = async (_: unknown, { from }: { from?: string }): Promise<object> => {
    const outcome = outcomes[cursors.push(from) - 1] ?? 'INTERNAL'
    if (outcome !== 'pause') throw new CacheError(outcome, 'it failed')
    return Object.assign([], { cursor: 'paused' })
  }
  const ports = portsWith({ watch })
  const request = { region: '', key: 'k', cursor: '', acceptLz4: false }
  return { code: await FEEDS.watch(request, ports).catch((error: CacheError) => error.code), cursors }
}

it('a node resumes a paused watch from its cursor, and retries only after transient errors', async () => {
  expect(await feed(['pause', 'TIMEOUT', 'UNAVAILABLE', 'PERMISSION_DENIED'])).toEqual({
    code: 'PERMISSION_DENIED',
    cursors: [undefined, 'paused', 'paused', 'paused'],
  })
})

it('a watch fails without a retry if its first attempt fails', async () => {
  expect(await feed(['TIMEOUT'])).toEqual({ code: 'TIMEOUT', cursors: [undefined] })
})

it('a subscription reports the memory of all its messages, including those that it drops', async () => {
  const message = { bytes: new Uint8Array(60_000) }
  const subscribe = async (_: string, onMessage: (raw: object, channel: string) => void): Promise<void> => {
    for (let i = 0; i < 100; i++) onMessage(message, 'news')
  }
  let reportedBytes = 0
  const ports: FeedPorts = {
    ...portsWith({ subscribe }),
    outbox: new Outbox(() => {}, { bytes: 0 }),
    noteAllocated: (bytes) => {
      reportedBytes += bytes
    },
  }
  await FEEDS.subscribe({ region: '', channel: 'news', acceptLz4: false }, ports)
  expect(ports.outbox.isFull).toBe(true)
  expect(reportedBytes).toBe(6_000_000)
})
