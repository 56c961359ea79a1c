/**
 * Passes automatically generated wrong arguments to `connect`, a warmer, a synchronizer and a test cluster. If a call
 * fails, the error must be INVALID_ARGUMENT. If a call accepts an unawaited promise as an argument, it must warn. The
 * effects of the calls are not checked.
 */

import { expect, it, onTestFinished, vi } from 'vitest'
import { resolveSettings } from '../../../src/client/options/client-options.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import { IgnoredArguments } from '../../../src/kernel/option-checks.ts'
import { synchronizer } from '../../../src/sites/synchronizer.ts'
import { createTestCluster } from '../../../src/testing/test-cluster.ts'
import { Warmer } from '../../../src/warming/warmer.ts'
import {
  callMethod,
  isRecord,
  wrongArguments,
  wrongOptions,
} from '../../support/generators/wrong-arguments.ts'

const ignore = (): void => {}
const CONNECT = {
  nodes: ['one:1'],
  region: 'default',
  keyPrefix: 'p:',
  longKeys: 'hash',
  ttl: '1h',
  durability: 'one',
  read: 'primary',
  timeout: '1s',
  connectTimeout: '1s',
  newCluster: 'adopt',
  retry: ignore,
  maxPending: 10,
  serializer: 'json',
  compression: true,
  circuitBreaker: { failures: 2 },
  nearCache: true,
  encryption: false,
  auth: { token: 'token' },
  name: 'app',
}
const WARM = {
  load: () => new Map(),
  refresh: true,
  ttl: '1h',
  grace: '1h',
  tags: ['tag'],
  accessControl: { roles: ['admin'] },
  ttlJitter: 0,
  batchSize: 10,
  concurrency: 1,
  rate: 1000,
  total: 1,
  onProgress: ignore,
  signal: new AbortController().signal,
}

it('setup calls such as connect and new Warmer fail only with INVALID_ARGUMENT when given wrong arguments', async () => {
  const warn = vi.spyOn(IgnoredArguments.prototype, 'warn').mockImplementation(ignore)
  const cluster = await createTestCluster({ nodes: 1 })
  onTestFinished(() => {
    warn.mockRestore()
    cluster.close()
  })
  const cache = await cluster.connect()
  const warmer = new Warmer(cache, { host: cluster.clientHost('app') })
  const newWarmer = (...args: unknown[]): unknown => Reflect.construct(Warmer, args)
  const node = cluster.addNode()
  const rows: [object, string, ...unknown[]][] = [
    // Call only `resolveSettings` instead of the real `connect`, so that no connection is opened. Pass `{}` for missing
    // options, because `connect` never calls `resolveSettings` without options.
    [{ connect: (options: object) => resolveSettings(options ?? {}) }, 'connect', CONNECT],
    [{ newWarmer }, 'newWarmer', cache, { onError: ignore, stateRegion: 'default' }],
    [warmer, 'warm', ['key'], WARM],
    [warmer, 'schedule', 'job', { cron: '0 3 * * *', timeZone: 'UTC', source: () => [] }],
    [{ synchronizer }, 'synchronizer', cache, { onError: ignore, queueBytes: 1000 }],
    [cluster, 'stopNode', node],
    [cluster, 'killNode', node, { what: 'process' }],
    [cluster, 'startNode', node, { disk: 'kept' }],
  ]
  const faults: string[] = []
  for (const [target, method, ...args] of rows) {
    const attempt = async (given: readonly unknown[]): Promise<void> => {
      const result = Object(await callMethod(target, method, given))
      await result[Symbol.asyncDispose]?.()
      cluster.killNode(node)
    }
    const errorOf = (given: readonly unknown[]) =>
      cluster.run(attempt(given)).catch((error: unknown) => error)
    expect.soft(await errorOf(args), method).toBeUndefined()
    const last = args.at(-1)
    const options = isRecord(last) && last !== Object(node) ? last : {}
    for (const { title, wrong, args: given } of [...wrongArguments(args), ...wrongOptions(args, options)]) {
      warn.mockClear()
      const error = await errorOf(given)
      if (error instanceof CacheError && error.code === 'INVALID_ARGUMENT') continue
      // This case may fail with another error, because a warmer rethrows whatever its iterator of keys throws.
      if (title === 'argument 1 is an iterator that throws') continue
      if (error !== undefined || (wrong instanceof Promise && warn.mock.calls.length === 0))
        faults.push(`${method}: ${title}: ${error ?? 'succeeded'}`)
    }
  }
  expect(faults.join('\n')).toBe('')
})
