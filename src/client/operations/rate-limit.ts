/** Forwards the type that the gateway imports from this path. */

export type { RateLimitResult } from '../rate-limits/rate-limit.ts'
