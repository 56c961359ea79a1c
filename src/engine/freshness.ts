/**
 * The visibility of an entry. A `stale` entry is past its time to live or has an invalidated tag, but is still within
 * its grace period. Only callers that accept stale values see it. A `gone` entry is invisible and awaits removal.
 */
export const Freshness = { fresh: 0, stale: 1, gone: 2 } as const
export type Freshness = (typeof Freshness)[keyof typeof Freshness]
