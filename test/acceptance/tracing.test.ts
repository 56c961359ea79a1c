import { once } from 'node:events'
import { createServer } from 'node:http'
import { text } from 'node:stream/consumers'
import { context, propagation } from '@opentelemetry/api'
import { connect } from 'ringcache'
import { startTracing } from 'ringcache/otel'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { isClientPackage } from './clusters.ts'

const PORT = 25640
const TRACE_ID = 'ab'.repeat(16)
const ENDPOINT = `http://127.0.0.1:${PORT}`

/** Starts a fake OTLP collector, and returns a function that returns the request bodies received so far. */
async function collect(): Promise<() => string> {
  let exported = ''
  const collector = createServer(async (request, response) => {
    exported += await text(request)
    response.setHeader('connection', 'close').end('{}')
  })
  await once(collector.listen(PORT, '127.0.0.1'), 'listening')
  onTestFinished(() => void collector.close())
  return () => exported
}

describe.skipIf(isClientPackage)('tracing', () => {
  it('exports spans only for traces that the caller has already sampled if samplingRate is 0', async () => {
    const exported = await collect()
    const cache = await connect({ embedded: true, timeout: '30s' })
    onTestFinished(() => cache.close())

    const tracing = await startTracing({
      endpoint: ENDPOINT,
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

    expect(exported()).toContain('"library"')
    expect(exported()).toContain(`"traceId":"${TRACE_ID}"`)
    expect(exported()).toContain('"get default"')
    expect(exported()).not.toContain('"set default"')
  })

  const BOTH = { endpoint: ENDPOINT, serviceName: 'library' }
  it.each([
    [{ OTEL_RESOURCE_ATTRIBUTES: 'team=books' }, BOTH, /"books"/],
    [{ OTEL_SERVICE_NAME: 'archive' }, { endpoint: ENDPOINT }, /"archive"/],
    [{ OTEL_SERVICE_NAME: 'archive' }, BOTH, /"library"/],
    [{ OTEL_EXPORTER_OTLP_ENDPOINT: ENDPOINT }, { serviceName: 'library' }, /"get default"/],
    [{ OTEL_SDK_DISABLED: 'TRUE' }, BOTH, /^$/],
    [{ OTEL_TRACES_EXPORTER: 'none' }, BOTH, /^$/],
    [{ OTEL_TRACES_SAMPLER: 'always_off' }, BOTH, /^$/],
    [{ OTEL_TRACES_SAMPLER: 'parentbased_traceidratio', OTEL_TRACES_SAMPLER_ARG: '0' }, BOTH, /^$/],
    [{ OTEL_TRACES_SAMPLER: 'traceidratio' }, BOTH, /"get default"/],
    [{ OTEL_SPAN_ATTRIBUTE_VALUE_LENGTH_LIMIT: '4' }, BOTH, /"stringValue":"defa"/],
    [{ OTEL_TRACES_SAMPLER: 'always_off' }, { ...BOTH, samplingRate: 1 }, /"get default"/],
  ])(
    'the environment %j and the options %j produce trace data that matches %s',
    async (variables, options, expected) => {
      const exported = await collect()
      const cache = await connect({ embedded: true, timeout: '30s' })
      onTestFinished(() => cache.close())
      for (const [name, value] of Object.entries(variables)) vi.stubEnv(name, value)
      onTestFinished(() => void vi.unstubAllEnvs())
      const tracing = await startTracing(options)
      await cache.get('book:1').finally(() => tracing.stop())
      expect(exported()).toMatch(expected)
    },
  )
})
