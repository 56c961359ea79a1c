/** A write that is sent only for its effect on loads has a condition that always fails. */

import type { SetOptions } from '../options/client-options.ts'

/** No entry has this version. */
export const FAILING_CONDITION: SetOptions['when'] = { version: { partitionEpoch: 0, sequence: 0 } }
