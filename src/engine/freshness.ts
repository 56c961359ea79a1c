/**
 * A `stale` entry is past its time to live, or one of its tags was invalidated, but its grace is not over. Only callers
 * that accept stale values see it. One that is `gone` waits for its removal.
 */
export const Freshness = { fresh: 0, stale: 1, gone: 2 } as const
export type Freshness = (typeof Freshness)[keyof typeof Freshness]
