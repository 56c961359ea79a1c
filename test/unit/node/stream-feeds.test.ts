import { expect, it } from 'vitest'
import { systemScheduler } from '../../../src/adapters/system/scheduler.ts'
import { CacheError, type ErrorCode } from '../../../src/kernel/errors.ts'
import { Outbox } from '../../../src/node/gateway/outbox.ts'
import { SharedChanges } from '../../../src/node/gateway/shared-changes.ts'
import { FEEDS, type FeedPorts } from '../../../src/node/gateway/stream-feeds.ts'
import { budgetOf } from '../../support/replicas/connection-budget.ts'

function portsWith(watch: unknown): FeedPorts {
  return {
    client: {} as FeedPorts['client'],
    watch: watch as FeedPorts['watch'],
    outbox: new Outbox(
      (_, sent) => sent(),
      budgetOf().open('client'),
      () => {},
    ),
    options: {},
    sharedChanges: new SharedChanges(),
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
  const ports = portsWith(watch)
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
