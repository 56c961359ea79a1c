/**
 * Builds the error for a broken invariant: a state that only a bug in this node can cause. Throwing the error stops the
 * current operation before it does more damage.
 *
 * What a peer or a client sends is validated where it arrives, and must never be able to fail such a check. Callers
 * test the condition themselves, so a check that passes costs a comparison and builds no message.
 */

import { CacheError } from '../../kernel/errors.ts'

export function brokenInvariant(what: string, partition?: number): CacheError {
  const where = partition === undefined ? '' : ` in partition ${partition}`
  return new CacheError('INTERNAL', `${what}${where}: this is a bug in ringcache, please report it`)
}
