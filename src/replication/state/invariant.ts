/**
 * The error for a state that only a bug of this node can cause. Throwing it stops the step at which the state arises.
 *
 * What a peer or a client sends is validated where it arrives, and must never be able to fail such a check. Callers
 * test the condition themselves, so a check that passes costs a comparison and builds no message.
 */

import { CacheError } from '../../kernel/errors.ts'

export function brokenInvariant(what: string, partition?: number): CacheError {
  const where = partition === undefined ? '' : ` in partition ${partition}`
  return new CacheError('INTERNAL', `${what}${where}: this is a bug in ringcache, please report it`)
}
