/**
 * Tests diagnostics channels and OpenTelemetry spans with the SDK's in-memory exporter, against a simulated cluster
 * that runs the real node code.
 */

import { randomBytes } from 'node:crypto'
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { context, propagation, SpanStatusCode, trace } from '@opentelemetry/api'
import { AsyncLocalStorageContextManager } from '@opentelemetry/context-async-hooks'
import { W3CTraceContextPropagator } from '@opentelemetry/core'
import {
  InMemorySpanExporter,
  type ReadableSpan,
  SimpleSpanProcessor,
  TracerProvider,
} from '@opentelemetry/sdk-trace'
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest'
import { type CallMessage, connect, type DataStore } from '../../../src/index.ts'
import { startTracing, type TracingOptions } from '../../../src/integrations/otel.ts'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import { createTestCluster, memoryStore, type TestCluster } from '../../../src/testing/index.ts'
import { openObserved } from '../../support/clients/observed-client.ts'
import { PATIENT } from '../../support/runner/patience.ts'

const TRACE_ID = '0af7651916cd43dd8448eb211c80319c'
const LATENCY_MS = 1

let cluster: TestCluster
beforeAll(async () => {
  cluster = await createTestCluster({
    regions: [{}, { name: 'through', write: 'through' }, { name: 'behind', write: 'behind' }],
    network: { latencyMinMs: LATENCY_MS, latencyMaxMs: LATENCY_MS },
  })
})
afterAll(() => cluster.close())

/**
 * Sets up OpenTelemetry as an application does.
 * @returns a function that returns the spans finished so far
 */
async function traced(options?: TracingOptions): Promise<() => ReadableSpan[]> {
  const exporter = new InMemorySpanExporter()
  trace.setGlobalTracerProvider(
    new TracerProvider({ spanProcessors: [new SimpleSpanProcessor({ exporter })] }),
  )
  context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable())
  propagation.setGlobalPropagator(new W3CTraceContextPropagator())
  const tracing = await startTracing(options)
  onTestFinished(async () => {
    await tracing.stop()
    for (const api of [trace, context, propagation]) api.disable()
  })
  return () => exporter.getFinishedSpans()
}

function inSpan<T>(name: string, work: () => Promise<T>): Promise<T> {
  return trace.getTracer('test').startActiveSpan(name, (span) => work().finally(() => span.end()))
}

/** Returns the path of each span, such as `request > get default`, in sorted order. */
function paths(spans: readonly ReadableSpan[]): string[] {
  const pathOf = (span: ReadableSpan): string => {
    const parent = spans.find((one) => one.spanContext().spanId === span.parentSpanContext?.spanId)
    return parent === undefined ? span.name : `${pathOf(parent)} > ${span.name}`
  }
  return spans.map(pathOf).sort()
}

/** Returns a store whose queries create spans, as an instrumented database driver does. */
function instrumentedStore(): DataStore<unknown> {
  const store = memoryStore()
  return {
    load: (keys, signal) => inSpan('SELECT', () => store.load(keys, signal)),
    write: (rows, signal) => inSpan('UPSERT', async () => store.write?.(rows, signal)),
  }
}

describe('the diagnostics channel', () => {
  it('publishes calls to a subscriber that is added after connect, until it unsubscribes', async () => {
    await using cache = await connect({ ...PATIENT, embedded: true })
    await cache.set('k', 1)
    const seen: unknown[] = []
    const note = (message: unknown): void => {
      const { method, region, key, result, error } = message as CallMessage
      seen.push([method, region, key, result ?? (error as Error).name])
    }
    subscribe('tracing:ringcache:call:asyncEnd', note)
    await cache.get('k')
    await expect(cache.get('')).rejects.toMatchObject({ code: 'INVALID_ARGUMENT' })
    unsubscribe('tracing:ringcache:call:asyncEnd', note)
    await cache.get('k')
    expect(seen).toEqual([
      ['get', 'default', 'k', 1],
      ['get', 'default', '', 'CacheError'],
    ])
  })
})

describe('tracing', () => {
  it('nests the spans of two concurrent getOrSet calls under their respective callers', async () => {
    const cache = await openObserved(cluster)
    const spans = await traced()
    const request = (name: string): Promise<unknown> =>
      inSpan(name, () => cache.getOrSet(name, () => inSpan(`query ${name}`, async () => 1)))
    await cluster.run(Promise.all([request('a'), request('b')]))
    expect(paths(spans())).toEqual(
      ['a', 'b'].flatMap((name) => [
        name,
        `${name} > getOrSet default`,
        `${name} > getOrSet default > loader default`,
        `${name} > getOrSet default > loader default > query ${name}`,
        `${name} > getOrSet default > node read`,
        `${name} > getOrSet default > node write`,
      ]),
    )
  })

  it('records how long a node waited for its replicas, or for another client to load the key', async () => {
    const [cache, other] = [await openObserved(cluster), await openObserved(cluster)]
    const slow = other.getOrSet('slow', () => sleep(cluster.time, 300).then(() => 1))
    await cluster.time.advance(100)
    const spans = await traced()
    await cluster.run(Promise.all([inSpan('request', () => cache.getOrSet('slow', () => 2)), slow]))
    await cluster.run(cache.set('k', 1))
    const [waited, wrote] = ['node read', 'node write'].map((one) => spans().find(({ name }) => name === one))
    expect(waited?.attributes['ringcache.work_ms']).toBeGreaterThan(190)
    expect(waited?.attributes['ringcache.work_ms']).toBeLessThan(210)
    expect(wrote?.attributes).toMatchObject({ 'ringcache.queue_ms': 0, 'ringcache.work_ms': 2 * LATENCY_MS })
    expect(cluster.nodes.map(({ nodeId }) => nodeId)).toContain(wrote?.attributes['ringcache.node'])
  })

  it('continues the trace of a W3C traceparent header into the loader, and respects the sampling flag', async () => {
    const cache = await openObserved(cluster)
    const spans = await traced()
    const outgoing: Record<string, string> = {}
    const load = (): number => {
      propagation.inject(context.active(), outgoing)
      return 1
    }
    const request = (flags: string): Promise<unknown> => {
      const incoming = { traceparent: `00-${TRACE_ID}-b7ad6b7169203331-${flags}` }
      const remote = propagation.extract(context.active(), incoming)
      return cluster.run(context.with(remote, () => cache.getOrSet(`w3c ${flags}`, load)))
    }
    await request('00')
    expect(spans()).toEqual([])
    await request('01')
    expect(spans().map((span) => span.spanContext().traceId)).toEqual(Array(4).fill(TRACE_ID))
    const loader = spans().find(({ name }) => name === 'loader default')
    expect(outgoing['traceparent']).toBe(`00-${TRACE_ID}-${loader?.spanContext().spanId}-01`)
  })

  it('nests database loads and writes under their cache calls, but starts a separate trace for a flush', async () => {
    const cache = await openObserved(cluster)
    const through = cache.region('through', { store: instrumentedStore() })
    const behind = cache.region('behind', { store: instrumentedStore() })
    const spans = await traced()
    await cluster.run(Promise.all([through.get('1'), through.get('2')]))
    await cluster.run(through.set('3', 3))
    await cluster.run(behind.set('4', 4))
    await cluster.run(behind.flush())
    expect(paths(spans()).filter((path) => path.includes('store.'))).toEqual([
      'get through > store.load through',
      'get through > store.load through',
      'get through > store.load through > SELECT',
      'set through > store.write through',
      'set through > store.write through > UPSERT',
      'store.flush behind',
      'store.flush behind > UPSERT',
    ])
  })

  it.each(['get', 'getEntry', 'has'] as const)(
    'records a miss when %s() has to load the value from the database',
    async (method) => {
      const store = { load: async (keys: readonly string[]) => new Map(keys.map((key) => [key, 1])) }
      const rows = (await openObserved(cluster)).region('default', { store })
      const spans = await traced()
      for (let i = 0; i < 2; i++)
        expect(await cluster.run<unknown>(rows[method](`row:${method}`))).toBeTruthy()
      const reads = spans().filter(({ name }) => name === `${method} default`)
      expect(reads.map(({ attributes }) => attributes['ringcache.hit'])).toEqual([false, true])
    },
  )

  it('limits the number of spans for a multi-key call, and also covers requests for large values', async () => {
    const cache = await openObserved(cluster)
    const spans = await traced()
    const keys = Array.from({ length: 100 }, (_, i) => `many${i}`)
    const count = (path: string): number => paths(spans()).filter((one) => one.startsWith(path)).length
    expect(await cluster.run(cache.getOrSetMany(keys, (missing) => missing))).toEqual(keys)
    expect(await cluster.run(cache.mget(keys))).toEqual(keys)
    await cluster.run(cache.set('large', randomBytes(1_100_000)))
    expect(await cluster.run(cache.get('large'))).toHaveLength(1_100_000)
    expect(count('getOrSetMany default > loader')).toBe(1)
    expect(count('getOrSetMany default > node')).toBe(32)
    expect(count('mget default > node read')).toBe(cluster.nodes.length)
    expect(count('set default > node write')).toBe(1)
    // A large value takes two requests, because the first answer only says that the value is large.
    expect(count('get default > node read')).toBe(2)
  })

  it('records no keys or values by default, even when the call fails', async () => {
    const cache = await openObserved(cluster)
    const spans = await traced()
    const fail = (): never => {
      throw new RangeError('no row for secret')
    }
    await cluster.run(cache.set('secret', 'secret'))
    await cluster.run(cache.get('secret'))
    await cluster.run(cache.get('secret?'))
    await expect(cluster.run(cache.increment('secret'))).rejects.toMatchObject({ code: 'WRONG_TYPE' })
    await expect(cluster.run(cache.getOrSet('secret!', fail))).rejects.toThrow(RangeError)
    const shown = spans().map(({ name, attributes, status, events }) => ({
      name,
      attributes,
      status,
      events,
    }))
    expect(JSON.stringify(shown)).not.toContain('secret')
    const gets = shown.filter(({ name }) => name === 'get default')
    expect(gets.map(({ attributes }) => attributes['ringcache.hit'])).toEqual([true, false])
    const failed = shown.filter(({ status }) => status.code === SpanStatusCode.ERROR)
    expect(failed.map(({ name, attributes }) => `${name}: ${attributes['error.type']}`)).toEqual([
      'node write: WRONG_TYPE',
      'increment default: WRONG_TYPE',
      'loader default: RangeError',
      'getOrSet default: RangeError',
    ])
  })

  it('records the key if recordKeys is set', async () => {
    const cache = await openObserved(cluster)
    const spans = await traced({ recordKeys: true })
    await cluster.run(cache.get('user:1'))
    expect(spans().at(-1)?.attributes['ringcache.key']).toBe('user:1')
  })

  it('leaves the other calls in a request frame intact when a traced call is aborted before sending', async () => {
    const cache = await openObserved(cluster)
    await traced()
    const abort = new AbortController()
    const aborted = cache.set('abort', 1, { signal: abort.signal }).catch((error) => error.code)
    const next = cache.increment('abort')
    abort.abort()
    expect(await cluster.run(Promise.all([aborted, next]))).toEqual(['ABORTED', 1])
  })
})

describe('startTracing', () => {
  const endpoint = 'http://127.0.0.1:1'

  it.each([
    [{ samplingRate: 0.1 }, /samplingRate needs an endpoint/],
    [{ endpoint }, /needs a serviceName/],
    [{ endpoint: 'localhost:4318', serviceName: 'shop' }, /must be a URL/],
    [{ endpoint, serviceName: 'shop', samplingRate: 10 }, /from 0 to 1/],
    [{ recordKey: true }, /no option "recordKey"/],
  ])('rejects the invalid options %j', async (options, message) => {
    await expect(startTracing(options as TracingOptions)).rejects.toThrow(message)
  })

  it('rejects the endpoint option if the application has already set up OpenTelemetry', async () => {
    await traced()
    await expect(startTracing({ endpoint, serviceName: 'shop' })).rejects.toMatchObject({
      code: 'CONFIGURATION',
    })
  })

  it('samples the given share of new traces', async () => {
    const tracing = await startTracing({ endpoint, serviceName: 'shop', samplingRate: 0.25 })
    onTestFinished(() => tracing.stop())
    // The test never ends these spans, so they are not exported to the endpoint.
    const spans = Array.from({ length: 4000 }, () => trace.getTracer('test').startSpan('request'))
    expect(spans.filter((span) => span.isRecording()).length / spans.length).toBeCloseTo(0.25, 1)
  })
})
