/**
 * What replication tells and asks the features of a node, which it does not know. features/features.ts connects these
 * ports. The port for writes is in primary/feature-writes.ts.
 */

import type { EntryIndex } from '../../engine/engine.ts'
import type { ByteWriter } from '../../kernel/bytes.ts'
import type { NodeIndex, PartitionRecord } from '../../topology/topology.ts'
import type { ChangeKind, Cursor } from '../../wire/site-changes.ts'
import type { OutcomeSink } from './clients/outcome.ts'
import type { Replica } from './replicas/replica.ts'
import type { Takeover } from './replicas/takeover.ts'

/** The features are built after replication, so no constructor may read these fields. */
export interface StatePorts {
  readonly entries: EntryObserver
  readonly roles: RoleObserver
  readonly clientCopies: ClientCopies
  readonly logExport: LogExport
}

/** Is told of the changes of entries on every replica, in the event-loop turn of the change. */
export interface EntryObserver {
  /** A client has set or deleted the key, or found no entry to change. */
  keyWritten(partition: number, hash: number): void
  /** A client has cleared the keys with this prefix, whether or not they have entries. */
  keysCleared(partition: number, regionId: number, prefix: Uint8Array): void
  /** A client asks the primary to delete the key, which may have no entry. */
  deleteRequested(partition: number, regionId: number, hash: number): void
  entryStored(replica: Replica, regionId: number, hash: number, entry: EntryIndex): void
  /** The key's entry, if it has one, is about to be removed or to get another expiry. */
  entryChanges(partition: number, hash: number): void
  expiryChanged(replica: Replica, regionId: number, hash: number, entry: EntryIndex): void
  /** The entry is about to be removed by an effect of this kind. */
  entryEnds(replica: Replica, regionId: number, hash: number, entry: EntryIndex, effectKind: number): void
  entriesCleared(replica: Replica, regionId: number, prefix: Uint8Array): void
  /** An effect of this kind has hidden the entries with the tag. `isStamped` says that a stamp covers later ones. */
  entriesHidden(
    replica: Replica,
    regionId: number,
    tag: Uint8Array,
    effectKind: number,
    isStamped: boolean,
  ): void
  /** A read has found the entry, or NO_ENTRY. */
  entryRead(replica: Replica, regionId: number, hash: number, entry: EntryIndex): void
}

/** Is told of this node's roles. A node *leads* a partition from the start of its takeover, and *serves* it from the end. */
export interface RoleObserver {
  leadBegan(replica: Replica, formerPrimary: NodeIndex): void
  /** The replica still has the role and the epoch in which it led. */
  leadEnds(replica: Replica): void
  servingBegan(replica: Replica): void
  /** The partition has a new epoch, in which this node goes on serving it. */
  epochChanged(replica: Replica): void
  servingEnded(replica: Replica): void
}

/** Clients may hold copies of the entries of a coherent region. A change stays hidden until they have dropped them. */
export interface ClientCopies {
  /** Delays the response to a write until all changes so far may be seen. Without a hash, all keys count. */
  delayWrite(sink: OutcomeSink, partition: number, hash: number | undefined): OutcomeSink
  delayRead(sink: OutcomeSink, partition: number, hash: number): OutcomeSink
  /** Whether a read may see the key's last change now. */
  mayReveal(partition: number, hash: number): boolean
  /** A read has found no entry. It may have expired or been invalidated, which also counts as a change. */
  foundAbsent(partition: number, hash: number): void
  /** Has clients drop their copies before the partition is handed over, and calls `done` if that took a while. */
  recall(partition: number, done: () => void): void
  /** Whether no client holds an outdated copy. */
  areCurrent(partition: number): boolean
  /** The longest time for which a client may still use an outdated copy. */
  remainingMs(partition: number): number
  /** Makes calls wait until the copies that earlier primaries have given out are no longer used. */
  inherit(replica: Replica, record: PartitionRecord, takeover: Takeover): void
}

/** Encoded effects that are to be logged as one batch. */
export interface Effects {
  readonly count: number
  readonly effects: ByteWriter
  /** The regions that these effects clear. */
  readonly clearedRegionIds: readonly number[]
}

/** Other clusters may read the changes of a region from the log. */
export interface LogExport {
  /** Whether any region is exported or imported, so that the backlog must keep its records. */
  readonly isActive: boolean
  sends(regionId: number): boolean
  /** Writes the note that precedes an exported effect, and nothing if the change is not exported. */
  writeLocalNote(
    w: ByteWriter,
    partition: number,
    regionId: number,
    kind: ChangeKind,
    tagsSeen?: readonly Cursor[],
  ): void
  /** The replica's oldest record is about to leave the backlog. */
  onRecordDropped(replica: Replica, record: number): void
  /** Returns the effects that a new primary adds to its first record. */
  firstEffects(replica: Replica, record: PartitionRecord): Effects | undefined
  /** Restores the end of the log that the previous process of this node has saved. */
  resume(replica: Replica, savedLog: Uint8Array, partitionEpoch: number): void
  /** Whether the replica must stay primary, because only it has records that are still needed. */
  mustStayPrimary(replica: Replica): boolean
}
