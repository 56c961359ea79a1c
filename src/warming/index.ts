/**
 * The entry point `ringcache/warming`, which fills a cache before its entries are read: immediately, on a schedule, in
 * response to events, or by prediction.
 */

export type { AcrossRegionsOptions } from './across-sites.ts'
export type { WarmOptions, WarmProgress, WarmSource } from './options.ts'
export type { PredictiveOptions, Predictor } from './prediction.ts'
export type { WarmingJob } from './services.ts'
export type { TriggeredJob, TriggerOptions } from './trigger.ts'
export { type Emitter, type ScheduleOptions, Warmer, type WarmerOptions } from './warmer.ts'
