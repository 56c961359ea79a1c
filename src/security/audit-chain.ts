/**
 * The format of the audit log: one JSON object per line, oldest first. Each entry holds the SHA-256 hash of the
 * previous line, even across files. An entry therefore cannot be changed, removed or inserted without changing all
 * later entries.
 */

import { createHash } from 'node:crypto'
import * as is from '../kernel/shapes.ts'
import { parseJson } from '../kernel/shapes.ts'
import { boundedDetails, type PlainData } from '../kernel/text/bounded-details.ts'
import { escapeControlCharacters, shortened } from '../kernel/text/one-line.ts'
import type { AuditEntry } from './audit.ts'

/** A line of the log. */
export interface AuditRecord {
  /** The number of the entry. Numbering starts at 1 and has no gaps. */
  readonly sequence: number
  /** The time of the entry in ISO 8601 format, in UTC. */
  readonly time: string
  readonly node: string
  readonly action: string
  readonly outcome: string
  readonly caller?: {
    readonly name: string
    readonly proof: string
    readonly roles?: readonly string[]
    readonly credential?: string
  }
  readonly address?: string
  readonly details?: Readonly<Record<string, PlainData>>
  /** The hash of the previous line, or an empty string in the very first entry. */
  readonly previous: string
}

/** The sequence number and hash of the last line of the audit log's hash chain. */
export interface ChainEnd {
  readonly sequence: number
  readonly hash: string
}

export const CHAIN_START: ChainEnd = { sequence: 0, hash: '' }

/**
 * Serializes an audit entry, except for the fields `sequence` and `previous`. These two fields are known only when the
 * entry is written.
 */
export function bodyOf(
  { action, outcome, caller, address, details }: AuditEntry,
  node: string,
  timeMs: number,
): string {
  const body = {
    time: new Date(timeMs).toISOString(),
    node,
    action,
    outcome,
    ...(caller === undefined ? {} : { caller: callerOf(caller) }),
    ...(address === undefined ? {} : { address: shortened(address) }),
    ...(details === undefined ? {} : { details: boundedDetails(details) }),
  }
  // Escape terminal control characters. The JSON stays valid, because such characters can occur only inside string
  // literals.
  return escapeControlCharacters(JSON.stringify(body)).slice(1, -1)
}

function callerOf({ name, roles, proof, credential }: NonNullable<AuditEntry['caller']>): object {
  return {
    name: shortened(name),
    proof,
    ...(roles.length === 0 ? {} : { roles: roles.slice(0, 50).map((role) => shortened(role, 100)) }),
    ...(credential === undefined ? {} : { credential: shortened(credential) }),
  }
}

/** Builds the next line of the hash chain from an entry's body. The result has no line feed. */
export function lineAfter({ sequence, hash }: ChainEnd, body: string): string {
  return `{"sequence":${sequence + 1},${body},"previous":"${hash}"}`
}

/** Returns the SHA-256 hash of a line. @param line the line without its line feed */
export function hashOf(line: string | Uint8Array): string {
  return createHash('sha256').update(line).digest('hex')
}

/** Parses a line of the audit log. Returns undefined if the line is not a valid entry. */
export function parseLine(line: string): AuditRecord | undefined {
  return parseJson(line, isRecord)
}

const isRecord = is.recordWith<AuditRecord>({
  sequence: is.integer,
  time: is.text,
  node: is.text,
  action: is.text,
  outcome: is.text,
  previous: is.text,
})
