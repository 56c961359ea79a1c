/**
 * The value that the voters decide for an epoch: a list of changes, and the hash of the resulting topology record.
 * Every node uses the hash to check that it has computed the same record.
 *
 * ```
 * value := format:u8(1) hash:text changes
 * ```
 */

import { ByteReader, ByteWriter } from '../kernel/bytes.ts'
import { CacheError } from '../kernel/errors.ts'
import { applyAll, applyChange, isRefused } from '../topology/apply-change.ts'
import { CHANGE_LIST_MAX, CHANGES, encodeChanges } from '../topology/change-codec.ts'
import type { TopologyChange } from '../topology/changes.ts'
import { levelOf } from '../topology/feature-levels/features.ts'
import type { Topology } from '../topology/topology.ts'
import { mayLoseVote } from '../topology/voters.ts'
import { SUPPORTED_LEVELS } from '../wire/feature-levels.ts'
import { RecordHasher } from './record-hash.ts'

export interface DecidedValue {
  /** The hash of the topology record that results from the changes. */
  readonly hash: string
  readonly changes: readonly TopologyChange[]
}

export interface Draft {
  /** The encoded value to propose, or undefined if no change applies and there is nothing to decide. */
  readonly value: Uint8Array | undefined
  /** Changes that do not apply to this topology. */
  readonly refused: readonly TopologyChange[]
}

const FORMAT = 1

/**
 * Builds the Paxos value to propose for the next epoch. Changes that cannot be applied to `topology` are left out.
 * @param hash hashes the resulting topology record
 */
export function draftValue(
  topology: Topology,
  changes: readonly TopologyChange[],
  hash: (record: Topology) => string = (record) => new RecordHasher().hash(record),
): Draft {
  const first = [...overdueRaise(topology), ...changes].slice(0, CHANGE_LIST_MAX)
  // Do not propose a voter's removal if too few voters would remain (`mayLoseVote`). This check cannot be in
  // `applyChange`, because a node of an earlier release may still commit such a removal, and all nodes must apply what
  // is committed.
  const refused: TopologyChange[] = first.filter(
    (change) => change.kind === 'VoterRemoved' && !mayLoseVote(topology, change),
  )
  const list = refused.length === 0 ? first : first.filter((change) => !refused.includes(change))
  const applied = applyAll(topology, list)
  const good: TopologyChange[] = []
  list.forEach((change, i) => {
    if (applied.refused[i] === undefined) good.push(change)
    else if (isRefusedAlone(topology, change)) refused.push(change)
  })
  if (good.length === 0) return { value: undefined, refused: first }
  return { value: encodeValue({ hash: hash(applied.topology), changes: good }), refused }
}

/**
 * Returns the change that raises the record of an old data directory to the lowest level at which this release runs.
 * It precedes all other changes, so no process of this release becomes a member below that level.
 *
 * The level must not be raised when the record is read. A stored vote holds the hash of the next record, which covers
 * the old level, and after a power loss that vote has to be completed as it is.
 */
function overdueRaise(topology: Topology): TopologyChange[] {
  const [from, to] = [levelOf(topology), SUPPORTED_LEVELS.min]
  return from < to ? [{ kind: 'LevelRaised', from, to, members: [] }] : []
}

/**
 * Returns whether `topology` refuses the change when it is applied alone. A change that is valid alone but conflicts
 * with another change in the same commit is retried after that commit.
 */
function isRefusedAlone(topology: Topology, change: TopologyChange): boolean {
  return isRefused(applyChange(topology, change))
}

export function encodeValue({ hash, changes }: DecidedValue): Uint8Array {
  const w = new ByteWriter(1024)
  w.uint8(FORMAT)
  w.text(hash)
  CHANGES.write(w, changes)
  return w.toBytes()
}

/** @throws CacheError PROTOCOL_ERROR if the bytes are malformed */
export function decodeValue(bytes: Uint8Array): DecidedValue {
  const r = new ByteReader(bytes)
  if (r.uint8() !== FORMAT)
    throw new CacheError('PROTOCOL_ERROR', 'a decided value has the format of another release')
  const hash = r.text(64)
  const changes = CHANGES.read(r)
  if (r.remaining !== 0) throw new CacheError('PROTOCOL_ERROR', 'a decided value has trailing bytes')
  return { hash, changes }
}

export function applyValue(topology: Topology, value: DecidedValue): Topology {
  return applyAll(topology, value.changes).topology
}

/** Returns a string that identifies a change, so that equal changes have equal keys. */
export function changeKey(change: TopologyChange): string {
  return Buffer.from(encodeChanges([change])).toString('latin1')
}

/** Returns the reason why the change would be refused in this topology, or undefined if the change would apply. */
export function refusal(topology: Topology, change: TopologyChange): string | undefined {
  const outcome = applyChange(topology, change)
  return isRefused(outcome) ? outcome.refused : undefined
}
