/** Forwards the types that the gateway imports from this path. */

export type { Change, KeyPattern, OpenWatch, Watch } from '../watches/watch.ts'
