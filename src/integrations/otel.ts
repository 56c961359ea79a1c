/**
 * `ringcache/otel`: OpenTelemetry spans for the calls of all clients in this process (docs/reference/tracing.md). Needs the
 * package `@opentelemetry/api`, and with `endpoint` also those of the SDK.
 */

import type * as Otel from '@opentelemetry/api'
import { refuseUnknown } from '../client/options/client-options.ts'
import { CacheError, invalidArgument } from '../kernel/errors.ts'
import { Spans } from './otel/spans.ts'

/** Without `endpoint`, spans go to the application's own OpenTelemetry set-up, and only `recordKeys` applies. */
export interface TracingOptions {
  /** Puts keys into spans. They may hold personal data. Default: false. */
  readonly recordKeys?: boolean | undefined
  /** A receiver of OTLP over HTTP, such as `http://127.0.0.1:4318`. Without a path, `/v1/traces` is added. */
  readonly endpoint?: string | undefined
  /** Required with `endpoint`. */
  readonly serviceName?: string | undefined
  /** The share of new traces that is recorded, 0..1. A trace that began elsewhere keeps its decision. Default: 1. */
  readonly samplingRate?: number | undefined
  /** Makes W3C Trace Context and Baggage the formats of the process's `propagation` API. Default: true. */
  readonly contextPropagation?: boolean | undefined
}

export interface Tracing {
  /** Ends tracing. With `endpoint` it first sends the remaining spans, and rejects if that fails. */
  stop(): Promise<void>
}

const SET_UP = ['serviceName', 'samplingRate', 'contextPropagation'] as const
const API = '@opentelemetry/api'
const SDK = '@opentelemetry/sdk-trace-node @opentelemetry/resources @opentelemetry/exporter-trace-otlp-http'

/**
 * Traces the calls of all clients in this process, also of those that are connected already. Call it once.
 * @throws CacheError INVALID_ARGUMENT; CONFIGURATION if a package is missing, or if `endpoint` is given in a process that has
 * set up OpenTelemetry
 */
export async function startTracing(options: TracingOptions = {}): Promise<Tracing> {
  check(options)
  const { endpoint, recordKeys = false } = options
  const packages = endpoint === undefined ? API : `${API} ${SDK}`
  const api = await import('@opentelemetry/api').catch(missing(packages))
  const shutDown = endpoint === undefined ? undefined : await setUp(api, tracesUrl(endpoint), options)
  const spans = new Spans(api, api.trace.getTracer('ringcache'), recordKeys)
  let stopped: Promise<void> | undefined
  return {
    async stop() {
      spans.stop()
      stopped ??= shutDown?.()
      await stopped
    },
  }
}

/** Registers an SDK for the whole process, so that the application's own spans join those of the cache. @returns its end */
async function setUp(api: typeof Otel, url: string, options: TracingOptions): Promise<() => Promise<void>> {
  const [sdk, { defaultResource, resourceFromAttributes }, { OTLPTraceExporter }] = await Promise.all([
    import('@opentelemetry/sdk-trace-node'),
    import('@opentelemetry/resources'),
    import('@opentelemetry/exporter-trace-otlp-http'),
  ]).catch(missing(SDK))
  // The peer dependencies allow any version: an application with an older SDK must be able to install this package.
  if (typeof resourceFromAttributes !== 'function')
    throw new CacheError('CONFIGURATION', `endpoint needs version 2 of the OpenTelemetry SDK: update ${SDK}`)
  const { serviceName, samplingRate = 1, contextPropagation = true } = options
  const provider = new sdk.NodeTracerProvider({
    resource: defaultResource().merge(resourceFromAttributes({ 'service.name': serviceName })),
    sampler: new sdk.ParentBasedSampler({ root: new sdk.TraceIdRatioBasedSampler(samplingRate) }),
    spanProcessors: [new sdk.BatchSpanProcessor(new OTLPTraceExporter({ url }))],
  })
  // `register` would not tell that another provider came first.
  if (!api.trace.setGlobalTracerProvider(provider)) {
    await provider.shutdown()
    throw new CacheError(
      'CONFIGURATION',
      'OpenTelemetry is set up in this process already: call startTracing() once, and without endpoint to use that set-up',
    )
  }
  api.trace.disable()
  provider.register(contextPropagation ? {} : { propagator: null })
  return async () => {
    api.trace.disable()
    try {
      await provider.shutdown()
    } catch (cause) {
      const text = `the last spans could not be sent to ${new URL(url).host}: check that a collector listens there`
      throw new CacheError('UNAVAILABLE', text, { cause })
    } finally {
      api.context.disable()
      if (contextPropagation) api.propagation.disable()
    }
  }
}

function check(options: TracingOptions): void {
  if (typeof options !== 'object' || options === null)
    throw invalidArgument('startTracing takes an object of options, or nothing')
  refuseUnknown(options, ['recordKeys', 'endpoint', ...SET_UP], 'startTracing')
  const { endpoint, serviceName, samplingRate = 1 } = options
  for (const name of ['recordKeys', 'contextPropagation'] as const)
    if (typeof (options[name] ?? false) !== 'boolean') throw invalidArgument(`${name} must be true or false`)
  if (endpoint === undefined) {
    const given = SET_UP.find((name) => options[name] !== undefined)
    if (given === undefined) return
    throw invalidArgument(`${given} needs an endpoint; without one, your own OpenTelemetry set-up decides`)
  }
  if (typeof serviceName !== 'string' || serviceName === '')
    throw invalidArgument("endpoint needs a serviceName, such as 'shop'")
  if (typeof samplingRate !== 'number' || !(samplingRate >= 0 && samplingRate <= 1))
    throw invalidArgument('samplingRate must be a number from 0 to 1')
}

function tracesUrl(endpoint: string): string {
  const url = URL.canParse(endpoint) ? new URL(endpoint) : undefined
  if (url?.protocol !== 'http:' && url?.protocol !== 'https:')
    throw invalidArgument("endpoint must be a URL, such as 'http://127.0.0.1:4318'")
  if (url.pathname === '/') url.pathname = '/v1/traces'
  return url.href
}

function missing(packages: string): (cause: unknown) => never {
  return (cause) => {
    const text = `ringcache/otel could not load its packages; run \`npm install ${packages}\``
    throw new CacheError('CONFIGURATION', text, { cause })
  }
}
