/** Reads the standard OTEL_* environment variables that the tracing SDK leaves to the code that sets it up. */

import type * as Sdk from '@opentelemetry/sdk-trace'

/**
 * Compares an environment variable with `value`. As the OpenTelemetry specification requires, case is ignored and an
 * empty variable is equivalent to an unset variable.
 */
export function isSetTo(variable: string, value: string): boolean {
  return textOf(variable) === value
}

/** Returns the sampler that `OTEL_TRACES_SAMPLER` names. The default is `parentbased_always_on`. */
export function configuredSampler(sdk: typeof Sdk): Sdk.Sampler {
  const [, parentBased, kind] =
    /^(parentbased_)?(always_on|always_off|traceidratio)$/.exec(textOf('OTEL_TRACES_SAMPLER')) ?? []
  const ratio = kind === 'traceidratio' ? numberOf('OTEL_TRACES_SAMPLER_ARG', 0) : undefined
  let root: Sdk.Sampler = kind === 'always_off' ? new sdk.AlwaysOffSampler() : new sdk.AlwaysOnSampler()
  if (ratio !== undefined) root = new sdk.TraceIdRatioBasedSampler(ratio)
  return kind === undefined || parentBased !== undefined ? new sdk.ParentBasedSampler({ root }) : root
}

/** Returns the settings of the `OTEL_BSP_*` variables. */
export function batchSettings(): Omit<Sdk.BatchSpanProcessorOptions, 'exporter'> {
  return numbersOf(1, {
    maxQueueSize: ['OTEL_BSP_MAX_QUEUE_SIZE'],
    maxExportBatchSize: ['OTEL_BSP_MAX_EXPORT_BATCH_SIZE'],
    scheduledDelayMillis: ['OTEL_BSP_SCHEDULE_DELAY'],
    exportTimeoutMillis: ['OTEL_BSP_EXPORT_TIMEOUT'],
  })
}

/** Returns the limits of the `OTEL_*_LIMIT` variables. */
export function spanLimits(): Sdk.SpanLimits {
  return numbersOf(0, {
    attributeCountLimit: ['OTEL_SPAN_ATTRIBUTE_COUNT_LIMIT', 'OTEL_ATTRIBUTE_COUNT_LIMIT'],
    attributeValueLengthLimit: [
      'OTEL_SPAN_ATTRIBUTE_VALUE_LENGTH_LIMIT',
      'OTEL_ATTRIBUTE_VALUE_LENGTH_LIMIT',
    ],
    eventCountLimit: ['OTEL_SPAN_EVENT_COUNT_LIMIT'],
    linkCountLimit: ['OTEL_SPAN_LINK_COUNT_LIMIT'],
    attributePerEventCountLimit: [
      'OTEL_EVENT_ATTRIBUTE_COUNT_LIMIT',
      'OTEL_SPAN_ATTRIBUTE_PER_EVENT_COUNT_LIMIT',
    ],
    attributePerLinkCountLimit: [
      'OTEL_LINK_ATTRIBUTE_COUNT_LIMIT',
      'OTEL_SPAN_ATTRIBUTE_PER_LINK_COUNT_LIMIT',
    ],
  })
}

/** Gives each setting the number of its first valid variable, and leaves out the settings that have none. */
function numbersOf(
  min: number,
  variablesBySetting: Record<string, readonly string[]>,
): Record<string, number> {
  const settings: Record<string, number> = {}
  for (const [setting, variables] of Object.entries(variablesBySetting)) {
    const value = variables.map((variable) => numberOf(variable, min)).find((one) => one !== undefined)
    if (value !== undefined) settings[setting] = value
  }
  return settings
}

/** Returns undefined unless the variable is a number of at least `min`. The specification ignores invalid values. */
function numberOf(variable: string, min: number): number | undefined {
  const text = textOf(variable)
  return text !== '' && Number(text) >= min ? Number(text) : undefined
}

function textOf(variable: string): string {
  return (process.env[variable] ?? '').trim().toLowerCase()
}
