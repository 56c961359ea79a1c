/** What nodes and clients share about the admin calls that inspect entries, beyond the messages of proto/admin.proto. */

import type { SlowCallMessage } from './admin.ts'

/** What hot keys, big keys and slow calls say about their key. */
export type KeyMessage = Pick<SlowCallMessage, 'region' | 'key' | 'hidden'>
export type SlowCause = SlowCallMessage['cause']

/** The longest time window of `listHotKeys`. */
export const HOT_WINDOW_MS_MAX: number = 3_600_000

/** For nodes that `verifyReplicas` names. A snapshot would bring their values back. */
export const REPAIR_ADVICE: string =
  'Stop such a node, move its snapshots away, and start it: it then copies everything from the others. If several nodes differ, clear the regions instead.'
