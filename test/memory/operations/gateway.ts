/**
 * Operations of the memory test that use the plain gRPC calls meant for clients in other languages. All calls go to one
 * node, which forwards them.
 */

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { promisify } from 'node:util'
import type { ServiceError } from '@grpc/grpc-js'
import type { Reply } from '../../support/protocol/grpc-stub.ts'
import { PATIENT } from '../../support/runner/patience.ts'
import { openStub } from '../plain-stub.ts'
import { MB } from '../values.ts'
import { atOnce, type OperationContext, type Operations } from './operation.ts'

export const GATEWAY: Operations = {
  async unary(scene) {
    const { pages, plan, values, refusals, phase } = scene
    using stub = stubOf(scene)
    const call = (method: string, request: object): Promise<Reply> =>
      promisify(stub[method])
        .call(stub, request, { deadline: Date.now() + 2 * PATIENT.timeout })
        .catch((error: ServiceError) =>
          refusals.count(Object.assign(error, { code: error.metadata.get('ringcache-code')[0] })),
        )
    const valueBytes = Math.max(...plan.valueBytes)
    const entries = pages.make(Math.min(plan.limitBytes / 4, 128 * MB, 1000 * valueBytes), valueBytes)
    const replies = await Promise.all(entries.map(([key, data]) => call('Set', { key, value: { data } })))
    assert(
      replies.some((reply) => reply?.applied),
      'all unary writes were refused',
    )
    phase('get')
    await Promise.all(
      entries.map(async ([key]) => values.check(key, (await call('Get', { key }))?.entry?.value.data)),
    )
    phase('batch')
    const batch = await call('Batch', { operations: entries.map(([key]) => ({ get: { key } })) })
    for (const [at, [key]] of entries.entries()) {
      const { get, error } = batch?.results[at] ?? {}
      // Ignore VALUE_TOO_LARGE, which a batch returns for the reads that exceed its size limit.
      if (error !== undefined && error.code !== 'VALUE_TOO_LARGE') refusals.count(error)
      values.check(key, get?.entry?.value.data)
    }
  },

  async 'unread-streams'(scene) {
    const { cache, pages, values, refusals } = scene
    using stub = stubOf(scene)
    const streams = await atOnce(32, async (at) => {
      const stream = at % 4 === 0 ? stub.Watch({ pattern: 'page:*' }) : stub.Subscribe({ channel: 'news' })
      // Ignore errors, because cancelling a stream ends it with an error.
      stream.on('error', () => {})
      await once(stream, 'readable')
      return stream
    })
    const message = values.make('news', 60_000)
    await atOnce(500, () => refusals.tolerate(cache.publish('news', message)))
    await pages.writeShareOfLimit(1 / 4)
    for (const stream of streams) stream.cancel()
  },
}

function stubOf({ cluster, target }: OperationContext): Reply {
  return openStub(cluster.build, cluster.addressOf(target.id), cluster.ca)
}
