/**
 * `ringcache/otel` creates OpenTelemetry spans for the calls of all clients in this process
 * (docs/reference/tracing.md). It needs the package `@opentelemetry/api`. The option `endpoint` also needs the packages
 * of the OpenTelemetry SDK.
 */

import type * as Otel from '@opentelemetry/api'
import { CacheError, invalidArgument } from '../kernel/errors.ts'
import { checkType, numberIn, refuseUnknown } from '../kernel/option-checks.ts'
import { batchSettings, configuredSampler, isSetTo, spanLimits } from './otel/environment.ts'
import { Spans } from './otel/spans.ts'

/**
 * The options of `startTracing`. Without `endpoint` and `serviceName`, spans go to the application's own OpenTelemetry
 * set-up, and only `recordKeys` applies. An option takes precedence over its environment variable.
 */
export interface TracingOptions {
  /** Whether spans include cache keys, which may contain personal data. Default: false. */
  readonly recordKeys?: boolean | undefined
  /**
   * The URL of an OTLP/HTTP receiver, such as `http://127.0.0.1:4318`. If the URL has no path, `/v1/traces` is added.
   * If `serviceName` is given, the default is `OTEL_EXPORTER_OTLP_ENDPOINT`.
   */
  readonly endpoint?: string | undefined
  /**
   * The name of the service in traces. It is required with `endpoint`, unless `OTEL_SERVICE_NAME` or
   * `OTEL_RESOURCE_ATTRIBUTES` names the service.
   */
  readonly serviceName?: string | undefined
  /**
   * The fraction of new traces to record, from 0 to 1. A trace that began elsewhere keeps its sampling decision.
   * Default: `OTEL_TRACES_SAMPLER`, or 1.
   */
  readonly samplingRate?: number | undefined
  /**
   * Whether to register W3C Trace Context and Baggage as the formats of the global `propagation` API. Default: true,
   * unless `OTEL_PROPAGATORS` is `none`.
   */
  readonly contextPropagation?: boolean | undefined
}

export interface Tracing {
  /**
   * Ends tracing. If the option `endpoint` was given, first exports the remaining spans, and rejects if the export
   * fails.
   */
  stop(): Promise<void>
}

const SET_UP = ['serviceName', 'samplingRate', 'contextPropagation'] as const
const API = '@opentelemetry/api'
const SDK = ['api', 'core', 'sdk-trace', 'resources', 'context-async-hooks', 'exporter-trace-otlp-http']
  .map((name) => `@opentelemetry/${name}`)
  .join(' ')

/**
 * Starts tracing the calls of all clients in this process, including clients that are already connected. Call this
 * function once.
 * @throws CacheError INVALID_ARGUMENT for a wrong option. CONFIGURATION if a package is missing, or if `endpoint` is
 * given although the process has already set up OpenTelemetry.
 */
export async function startTracing(options: TracingOptions = {}): Promise<Tracing> {
  check(options)
  const { recordKeys = false } = options
  const setsUp = hasEndpoint(options)
  const packages = setsUp ? SDK : API
  const api = await import('@opentelemetry/api').catch(missing(packages))
  const shutDown = setsUp ? await setUp(api, options) : undefined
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

/**
 * Registers an SDK for the whole process, so that the application's spans and the cache's spans share their traces.
 * @returns a function that shuts the SDK down
 */
async function setUp(api: typeof Otel, options: TracingOptions): Promise<() => Promise<void>> {
  const url = options.endpoint === undefined ? undefined : tracesUrl(options.endpoint)
  const [
    sdk,
    { CompositePropagator, W3CBaggagePropagator, W3CTraceContextPropagator },
    { AsyncLocalStorageContextManager },
    { defaultResource, detectResources, envDetector, resourceFromAttributes },
    { OTLPTraceExporter },
  ] = await Promise.all([
    // esbuild accepts a missing package only if its own import has a `catch`.
    import('@opentelemetry/sdk-trace').catch(missing(SDK)),
    import('@opentelemetry/core').catch(missing(SDK)),
    import('@opentelemetry/context-async-hooks').catch(missing(SDK)),
    import('@opentelemetry/resources').catch(missing(SDK)),
    import('@opentelemetry/exporter-trace-otlp-http').catch(missing(SDK)),
  ])
  // Check the SDK version at run time. The peer dependencies allow any version, so that an application with an older
  // SDK can still install this package.
  if (typeof resourceFromAttributes !== 'function')
    throw new CacheError(
      'CONFIGURATION',
      `endpoint needs a later version of the OpenTelemetry SDK: update ${SDK}`,
    )
  const { serviceName, samplingRate, contextPropagation = !isSetTo('OTEL_PROPAGATORS', 'none') } = options
  const named = detectResources({ detectors: [envDetector] }).merge(
    resourceFromAttributes(serviceName === undefined ? {} : { 'service.name': serviceName }),
  )
  if (named.attributes['service.name'] === undefined)
    throw invalidArgument("endpoint needs a serviceName, such as 'shop', or OTEL_SERVICE_NAME")
  const provider = new sdk.TracerProvider({
    resource: defaultResource().merge(named),
    sampler:
      samplingRate === undefined
        ? configuredSampler(sdk)
        : new sdk.ParentBasedSampler({ root: new sdk.TraceIdRatioBasedSampler(samplingRate) }),
    spanLimits: spanLimits(),
    spanProcessors: isSetTo('OTEL_TRACES_EXPORTER', 'none')
      ? []
      : [
          new sdk.BatchSpanProcessor({
            // The exporter reads the variables OTEL_EXPORTER_OTLP_* itself.
            exporter: new OTLPTraceExporter(url === undefined ? {} : { url }),
            ...batchSettings(),
          }),
        ],
  })
  if (!api.trace.setGlobalTracerProvider(provider)) {
    await provider.shutdown()
    throw new CacheError(
      'CONFIGURATION',
      'OpenTelemetry is set up in this process already: call startTracing() once, and without endpoint to use that set-up',
    )
  }
  api.context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable())
  if (contextPropagation) {
    const propagators = [new W3CTraceContextPropagator(), new W3CBaggagePropagator()]
    api.propagation.setGlobalPropagator(new CompositePropagator({ propagators }))
  }
  // Disable only tracing, because the specification requires a disabled SDK to keep propagating the trace context.
  if (isSetTo('OTEL_SDK_DISABLED', 'true')) api.trace.disable()
  return async () => {
    api.trace.disable()
    try {
      await provider.shutdown()
    } catch (cause) {
      const to = url === undefined ? 'the endpoint of OTEL_EXPORTER_OTLP_*' : new URL(url).host
      const text = `the last spans could not be sent to ${to}: check that a collector listens there`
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
  const { serviceName, samplingRate = 1 } = options
  for (const name of ['recordKeys', 'contextPropagation'] as const)
    checkType(options[name] ?? false, name, 'boolean')
  if (!hasEndpoint(options)) {
    const given = SET_UP.find((name) => options[name] !== undefined)
    if (given === undefined) return
    throw invalidArgument(`${given} needs an endpoint; without one, your own OpenTelemetry set-up decides`)
  }
  if (serviceName !== undefined && (typeof serviceName !== 'string' || serviceName === ''))
    throw invalidArgument("endpoint needs a serviceName, such as 'shop'")
  numberIn(samplingRate, 'samplingRate', 0, 1)
}

/**
 * Returns whether `startTracing` should set up its own SDK. An endpoint in the OTEL_* environment variables is used
 * only if `serviceName` is given, because the variables may be meant for the application's own SDK.
 */
function hasEndpoint({ endpoint, serviceName }: TracingOptions): boolean {
  const variables = ['OTEL_EXPORTER_OTLP_ENDPOINT', 'OTEL_EXPORTER_OTLP_TRACES_ENDPOINT']
  return endpoint !== undefined || (serviceName !== undefined && variables.some((name) => !isSetTo(name, '')))
}

function tracesUrl(endpoint: string): string {
  const url = URL.canParse(String(endpoint)) ? new URL(endpoint) : undefined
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
