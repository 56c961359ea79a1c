import { once } from 'node:events'
import { createServer } from 'node:http'
import { text } from 'node:stream/consumers'
import { context, propagation } from '@opentelemetry/api'
import { connect } from 'ringcache'
import { startTracing } from 'ringcache/otel'
import { describe, expect, it, onTestFinished } from 'vitest'

const PORT = 25640
const TRACE_ID = 'ab'.repeat(16)

describe('tracing', () => {
  it('continues the trace of a request, samples the others, and exports under the name of the service', async () => {
    let exported = ''
    const collector = createServer(async (request, response) => {
      exported += await text(request)
      response.setHeader('connection', 'close').end('{}')
    })
    await once(collector.listen(PORT, '127.0.0.1'), 'listening')
    onTestFinished(() => void collector.close())
    const cache = await connect({ embedded: true, timeout: '30s' })
    onTestFinished(() => cache.close())

    const tracing = await startTracing({
      endpoint: `http://127.0.0.1:${PORT}`,
      serviceName: 'library',
      samplingRate: 0,
      contextPropagation: true,
    })
    try {
      await cache.set('book:1', 'Emma')
      const request = propagation.extract(context.active(), {
        traceparent: `00-${TRACE_ID}-${'cd'.repeat(8)}-01`,
      })
      await context.with(request, () => cache.get('book:1'))
    } finally {
      await tracing.stop()
    }

    expect(exported).toContain('"library"')
    expect(exported).toContain(`"traceId":"${TRACE_ID}"`)
    expect(exported).toContain('"get default"')
    expect(exported).not.toContain('"set default"')
  })
})
