/**
 * The protocol versions that introduced features, so that the client sends an older node nothing that it cannot read.
 * The versions that introduced whole operations are in wire/operation-specs.ts.
 */

import { CacheError } from '../../kernel/errors.ts'
import { specOf } from '../../wire/operation-specs.ts'
import type { Opcode } from '../../wire/operations.ts'
import type { Link } from './pending.ts'

/** From this version on there are leases to load entries, grace periods and invalidated tags. */
export const LOADING_VERSION: number = 2
/** From this version on nodes notify clients of changed entries, and pass on messages. */
export const NOTICES_VERSION: number = 4
/** From this version on clients renew their tokens, entries may be reserved for roles, and groups have rate limits. */
export const SECURITY_VERSION: number = 5
/**
 * From this version on a stored value can be rewritten in another encoding, scans can list all keys, and LEASE takes
 * tags.
 */
export const REWRITE_VERSION: number = 6
/** From this version on a load that found nothing removes the entry. */
export const NOT_FOUND_VERSION: number = 7
/** From this version on a node reports, on request, how long an operation was queued and how long it ran. */
export const TIMED_VERSION: number = 7
/** From this version on a request may have the frame number 0, which spares the node an empty response. */
export const UNNUMBERED_VERSION = 7

/** Checks that the node supports the operation, and throws the errors of `requireProtocolVersion` otherwise. */
export function requireOpcodeSupport(opcode: Opcode, link: Link): void {
  requireProtocolVersion(specOf(opcode).since, link)
}

/** @throws CacheError UNSUPPORTED if the node is too old, UNAVAILABLE if its release is not known yet. */
export function requireProtocolVersion(needed: number, link: Link): void {
  const { protocolVersion: version, name: node } = link
  // Every node knows version 1, also one that has not answered yet.
  if (version >= needed || needed <= 1) return
  if (version === 0) throw new CacheError('UNAVAILABLE', `${node} has not answered yet`, { node })
  throw new CacheError('UNSUPPORTED', `${node} runs an earlier release without this operation: upgrade it`, {
    node,
  })
}
