/**
 * Tests that traces reach a real OpenTelemetry Collector. The traced HTTP request uses a cluster of real node
 * processes.
 */

import { once } from 'node:events'
import { createServer } from 'node:http'
import { context, propagation, trace } from '@opentelemetry/api'
import { expect, it } from 'vitest'
import { connect } from '../../src/index.ts'
import { startTracing } from '../../src/integrations/otel.ts'
import { collectorInstalled, startCollector } from '../harness/collector/collector.ts'
import { startNodeProcesses } from '../harness/node-processes.ts'
import { PATIENT } from '../support/runner/patience.ts'

const PORT = 21240
const TRACE_ID = '0af7651916cd43dd8448eb211c80319c'
const CALLER_ID = 'b7ad6b7169203331'

it.skipIf(!collectorInstalled)(
  'a collector receives nested spans for the request, getOrSet, the node and the loader',
  async () => {
    await using collector = await startCollector(PORT)
    await using cluster = await startNodeProcesses(PORT + 1, 3)
    await using cache = await connect({ nodes: cluster.addresses, ...PATIENT })
    // With a sampling rate of 0, a request is recorded only if its caller has already marked it as sampled.
    const tracing = await startTracing({ endpoint: collector.endpoint, serviceName: 'shop', samplingRate: 0 })
    const server = createServer((request, response) => {
      const caller = propagation.extract(context.active(), request.headers)
      void trace.getTracer('shop').startActiveSpan('request', {}, caller, async (span) => {
        const value = await cache.getOrSet(`secret${request.url}`, () => 'Ada')
        span.end()
        response.end(value)
      })
    })
    await once(server.listen(PORT + 4, '127.0.0.1'), 'listening')
    try {
      const ask = async (path: string, headers: Record<string, string>): Promise<string> =>
        (await fetch(`http://127.0.0.1:${PORT + 4}${path}`, { headers })).text()
      expect(await ask('/1', {})).toBe('Ada')
      expect(await ask('/2', { traceparent: `00-${TRACE_ID}-${CALLER_ID}-01` })).toBe('Ada')
    } finally {
      server.close()
      await tracing.stop()
    }

    await expect.poll(() => collector.spans().length).toBeGreaterThan(0)
    const spans = collector.spans()
    const nameOf = (id: string): string => spans.find((span) => span.id === id)?.name ?? id
    expect(spans.map(({ parentId, name }) => `${nameOf(parentId)} > ${name}`)).toEqual([
      'getOrSet default > node read',
      'getOrSet default > loader default',
      'getOrSet default > node write',
      'request > getOrSet default',
      `${CALLER_ID} > request`,
    ])
    expect(new Set(spans.map(({ traceId }) => traceId))).toEqual(new Set([TRACE_ID]))
    expect(collector.log()).toContain('service.name: Str(shop)')
    expect(collector.log()).not.toContain('secret')
  },
)
