/**
 * Types and constants that nodes and clients share for the admin calls that inspect entries, in addition to the
 * messages of proto/admin.proto.
 */

import type { SlowCallMessage } from './admin.ts'

/** The fields that identify the key in a report of a hot key, a big key or a slow call. */
export type KeyMessage = Pick<SlowCallMessage, 'region' | 'key' | 'hidden'>
export type SlowCause = SlowCallMessage['cause']

/** The longest time window of `listHotKeys`. */
export const HOT_WINDOW_MS_MAX: number = 3_600_000

/**
 * The advice for repairing a node on which `verifyReplicas` has found values that differ from the other replicas. The
 * node's snapshots must be moved away, because they would restore the wrong values.
 */
export const REPAIR_ADVICE: string =
  'Stop such a node, move its snapshots away, and start it: it then copies everything from the others. If several nodes differ, clear the regions instead.'
