/** Builds the errors of calls that failed behind earlier calls of their client on the same key. */

import { CacheError, quoteKey } from '../../kernel/errors.ts'
import type { KeyQueue } from './key-queue.ts'
import type { PendingOperation } from './pending-operation.ts'

const CAUSES = {
  competition:
    'An earlier update had to wait for other clients that change the key: raise timeout, spread the value over several keys, or read it with a second client',
  updates:
    'An update takes two round trips, which it shares with the next one only if nothing but get, has, mget or getOrSet lies between them: raise timeout, or make the other calls with a second client',
  roundTrips:
    'Calls on it take a round trip each if its value is over 32 KiB or its node is older than 1.1: write it less often, make the value smaller, or spread it over several keys',
} as const

/**
 * Returns a timeout error that blames the busy key, if the operation was held and the earlier ones were still making
 * progress in the second half of its time.
 */
export function explainTimeout(operation: PendingOperation): CacheError | undefined {
  const { heldSinceMs, call } = operation
  for (let entry = operation.entry; entry !== undefined && heldSinceMs >= 0; entry = entry.nextKeyEntry) {
    const cause = causeAfter(entry.queue, (heldSinceMs + call.deadlineMs) / 2)
    if (cause !== undefined)
      return busyKeyError(
        'TIMEOUT',
        entry.queue.key,
        'the call timed out behind earlier calls of this client',
        cause,
      )
  }
  return undefined
}

/** Returns the error of an operation that would have to be held while the client has no room for it. */
export function overloadError({ key, entry }: PendingOperation, pendingMax: number): CacheError {
  const cause = entry?.queue.hasHadUpdates === true ? 'updates' : 'roundTrips'
  return busyKeyError('OVERLOADED', key, `${pendingMax} operations are pending (maxPending)`, cause)
}

function causeAfter(queue: KeyQueue<PendingOperation>, sinceMs: number): keyof typeof CAUSES | undefined {
  if (queue.turnWaitEndMs > sinceMs) return 'competition'
  if (queue.lastUpdateReadAtMs > sinceMs) return 'updates'
  return queue.lastAnswerAtMs > sinceMs ? 'roundTrips' : undefined
}

function busyKeyError(
  code: 'TIMEOUT' | 'OVERLOADED',
  key: string,
  consequence: string,
  cause: keyof typeof CAUSES,
): CacheError {
  return new CacheError(code, `the key ${quoteKey(key)} is too busy, and ${consequence}. ${CAUSES[cause]}`)
}
