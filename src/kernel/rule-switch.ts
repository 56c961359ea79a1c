/**
 * The safety rules of the cluster protocol, by name. A test can disable one and check that the simulation detects it. A
 * rule whose absence goes undetected is either unnecessary or untested.
 *
 * Only tests disable rules, through the ports of a node (`NodePorts.brokenRules`); no option or configuration does. Most
 * components read their switches once, in the constructor:
 *
 *     this.#fencesEpoch = isRuleEnabled(ports.brokenRules, 'backup-epoch-fence')
 *
 * Others call `isRuleEnabled` where the rule applies. Outside tests, that costs one comparison with `undefined`.
 */

/** The number after each description is the rule's number in docs/internals/replication.md. */
export const RULES = [
  /** The acknowledgement of a learner (a replica still being copied) does not count towards a quorum (R13). */
  'learner-not-counted',
  /** A quorum is a majority of the in-sync set, regardless of the durability that a call requests (R12). */
  'set-majority',
  /** A restarted process holds no replicas until its restart is committed to the topology as NodeRestarted (R4). */
  'restart-is-another-node',
  /** A follower refuses log records that carry a different partition epoch than its own (R17). */
  'backup-epoch-fence',
  /**
   * When a partition's epoch changes, acknowledgements from the old epoch no longer count, even if the primary stays
   * the same (R18).
   */
  'acks-per-epoch',
  /** A follower counts towards quorums until the primary learns that the follower's removal is committed (R19). */
  'shrink-after-commit',
  /** A new replica also receives the stored outcomes of operations, so that it can answer retries (R41). */
  'ids-in-sync',
  /** A retry is answered only when the original operation is as durable as the client requested (R16). */
  'retry-waits-for-commit',
  /**
   * An operation's outcome is kept until the client can no longer retry the operation, or until the client's session
   * times out (R15).
   */
  'ids-until-watermark',
  /**
   * If an operation fails after it has been applied, the client gets OUTCOME_UNKNOWN, never an error that promises that
   * nothing changed (R14).
   */
  'applied-is-unknown',
  /**
   * A linearizable operation is answered only after all writes that the answer could reveal are committed. This
   * includes a delete that is revealed by a miss (R25).
   */
  'read-waits-for-commit',
  /**
   * Before a read that must be up to date, a quorum must confirm that the node is still primary. For a `majority` read,
   * the primary's lease is enough (R26, R27).
   */
  'read-under-lease',
  /**
   * A linearizable read needs a quorum to confirm the primary even if the primary holds a lease, because the primary's
   * clock may have stopped (R27).
   */
  'confirm-despite-lease',
  /**
   * When a quorum confirms that a node is still primary, the confirmation is valid only for reads that arrived before
   * the node asked for it (R26).
   */
  'confirm-after-arrival',
  /** A primary holds a lease only if a majority of the in-sync set has granted the lease (R22). */
  'lease-needs-grants',
  /**
   * A new primary also waits for the expiry of any lease that it granted to the old primary while it was a follower
   * (R33).
   */
  'lease-own-grant',
  /** A lease counts from when the primary sent a frame, not from when the acknowledgement arrived (R20). */
  'lease-from-send',
  /** The primary uses only nine tenths of its lease, to allow for clock drift (R21). */
  'lease-ends-early',
  /** A primary without followers answers only while in contact with a majority of the voters (R23, R26). */
  'lone-primary-needs-voters',
  /**
   * A partition's new in-sync set must overlap every quorum that may have acknowledged a write. This includes the
   * quorums of previous in-sync sets, until their writes are known to have reached the current set (R28).
   */
  'unsettled-sets',
  /**
   * A new primary declares its takeover complete, by proposing Settled, only after a quorum in the new epoch has
   * acknowledged all log records with which the primary started (R37).
   */
  'settle-after-quorum',
  /**
   * A new primary asks every member of the new in-sync set for its log position, and serves only after all of them have
   * answered (R29).
   */
  'takeover-hears-all',
  /**
   * A replica adopts the new epoch in the same event-loop turn in which it reports its log position to the new primary,
   * so it accepts no later write from the old primary (R30).
   */
  'adopt-before-answer',
  /** A new primary serves only after all leases of earlier primaries are certain to have expired (R32). */
  'takeover-waits-for-leases',
  /** A takeover skips the wait for an old primary's lease only if that exact process is proven dead (R34). */
  'proven-dead-by-process',
  /** A new primary fetches the records that it lacks from the replica with the longest log (R31). */
  'takeover-longest-log',
  /**
   * When a new replica begins to copy a partition, the replica discards its old log position and operation ids (R40).
   */
  'learner-forgets',
  /**
   * The transfer of a partition to a new replica is valid only for the topology commit that added that replica (R39).
   */
  'learner-session',
  /**
   * While a new replica is copying a partition, the primary's data replaces the replica's leftover entries, even if
   * those entries have newer versions (R42).
   */
  'unverified-replaced',
  /**
   * A new replica that is copying a partition keeps a leftover entry only if the primary holds exactly the same version
   * (R43).
   */
  'listed-by-version',
  /**
   * If the log changes the expiry of an entry that a new replica has not yet compared with the primary, the replica
   * drops the entry. Applying the change could give a wrong value the primary's version (R45).
   */
  'unverified-touch-drops',
  /** A new replica is promoted to follower only when it has copied the whole partition (R44). */
  'promote-only-whole',
  /**
   * When a partition recovers from losing most of its replicas, the new primary waits until the old primary can no
   * longer serve reads (R35).
   */
  'recovered-waits',
  /** A partition that has lost most of its replicas never recovers from a replica that was still being copied (R46). */
  'recovered-whole',
  /** A new replica counts as caught up only if it has the same entry count and digests as the primary (R146). */
  'copy-compared',
  /**
   * Writing or deleting a key revokes any client's lease to load that key, so that the loaded value cannot overwrite
   * the change (R49).
   */
  'write-ends-load',
  /** A loaded value is refused if one of its tags was invalidated during the load (R50). */
  'tag-refuses-load',
  /** A client may store a loaded value only if it holds the current lease to load the key (R51). */
  'load-needs-token',
  /** One client at a time has the lease to load an entry (R54). */
  'one-load-at-a-time',
  /** Leases to load a key end when the primary loses its role (R55). */
  'fill-lease-ends-with-role',
  /** Leases to load a key remain valid when the epoch changes under the same primary (R55). */
  'fill-lease-outlasts-epoch',
  /** An invalidation of a tag is logged, and hides older entries on each replica (R52). */
  'invalidation-hides',
  /** When a partition is copied to a new replica, its tag invalidations are copied too (R53). */
  'copy-has-invalidations',
  /**
   * A replica keeps hiding the entries of an invalidated tag until the log says that the primary has removed them all
   * (R56).
   */
  'hidden-until-removed',
  /** If a read names a tag that was invalidated after the entry began to load, the read is a miss (R57). */
  'load-dated-by-grant',
  /** A tag invalidation reaches every partition, even a partition that moves to another node meanwhile (R58). */
  'invalidation-by-partition',
  /** A silent primary is replaced only if the replicas that still hear it cannot form a majority (R60). */
  'silence-of-majority',
  /** After its own stall, a replica reads its pending messages before it judges a peer to be silent (R61). */
  'silence-after-reading',
  /** When a replica asks its peers whether a process is silent, only answers to the latest question count (R61). */
  'silence-latest-question',
  /**
   * A proposal to remove a silent process is valid only for one partition epoch, so a duplicate proposal cannot remove
   * the process that has taken over (R62).
   */
  'silent-names-epoch',
  /** A silent process is removed from the in-sync set, so that a takeover does not wait for it (R62). */
  'silent-leaves',
  /** A new primary proposes the removal of silent replicas that block its takeover (R63). */
  'silence-in-takeover',
  /** A primary removes a silent follower only while a majority of the other replicas responds (R64). */
  'shrink-in-touch',
  /**
   * A primary that may have been replaced refuses the reads and writes that it would otherwise answer without
   * consulting a quorum (R65).
   */
  'weak-reads-in-touch',
  /**
   * If a follower's acknowledgement rejects the primary's epoch for a partition, the acknowledgement does not renew the
   * primary's lease on that partition (R66).
   */
  'refusal-ends-lease',
  /** When a primary is replaced, clients resend their unanswered calls to the new primary (R67). */
  'unanswered-calls-move',
  /** No new replicas are copied to a node that is silent (R68). */
  'silent-gets-no-learners',
  /** A node that was silent gets primary roles again only after it has responded steadily for a while (R69). */
  'steady-before-primary',
  /** A primary forwards published messages only while no other node can be primary (R80). */
  'message-under-lease',
  /**
   * When a client reads a key for its near cache, the primary immediately subscribes the client to changes of that key,
   * even if the read is a miss (R70).
   */
  'near-notes-readers',
  /** A node notifies a client's near cache of a change before it sends any later response on the same stream (R71). */
  'near-told-in-order',
  /**
   * A primary that may have been replaced tells its clients so before its next response, so that they stop trusting
   * their near caches (R72).
   */
  'near-needs-lease',
  /** A near cache measures the age of a value from when the request was sent (R73). */
  'near-from-send',
  /** Responses on a new stream do not revalidate values that a near cache received on an earlier stream (R74). */
  'near-per-stream',
  /** A client drops a key from its near cache when it writes that key (R75). */
  'near-own-writes',
  /** A change in a coherent region completes only when all near caches have dropped the old value (R76). */
  'coherent-told',
  /** In a coherent region, no operation reveals a change until all near caches have dropped the old value (R77). */
  'coherent-shown-when-told',
  /** In a coherent region, an operation on a key waits until all earlier changes of the key are complete (R78). */
  'coherent-in-order',
  /** A new primary waits for the expiry of near-cache leases that earlier primaries granted (R79). */
  'coherent-takeover-waits',
  /** A near cache reads the clock at each hit to check the value's age (R73). */
  'near-reads-clock',
  /**
   * In a coherent region, a change only invalidates the key in near caches, and never pushes the new value to them
   * (R77).
   */
  'coherent-no-update',
  /**
   * A primary honours a client's near-cache lease even after the client's stream has ended, because the client may
   * still be serving cached values (R76).
   */
  'coherent-lease-outlasts-stream',
  /** Before a partition moves to another primary, clients drop its keys from their coherent near caches (R79). */
  'coherent-move-drops',
  /** The fencing token of a lock is the version of the entry that records the grant (R85). */
  'lock-token-is-version',
  /** A client is told that it holds a lock only after a quorum has stored the grant (R86). */
  'lock-held-by-quorum',
  /** A primary extends a lock only while no other node can be primary (R87). */
  'lock-extended-under-lease',
  /** A new primary restarts the full time to live of each lock (R88). */
  'lock-renewed-by-takeover',
  /** After a partition has lost its data, no lock is granted until all earlier locks must have expired (R89). */
  'lock-waits-after-loss',
  /**
   * After a data loss, a partition grants no locks for a while. The end of that wait is logged, and a new primary that
   * finds no such log entry waits for the full time again (R92).
   */
  'lock-wait-is-marked',
  /** A request to release or extend a lock must identify the current grant (R90). */
  'lock-names-grant',
  /** A client that repeats its lock request keeps its place in the queue (R91). */
  'lock-keeps-place',
  /** A client counts a lock's time to live from when it sent the request (R93). */
  'lock-from-send',
  /** A client checks the clock for expiry whenever it uses a lock (R94). */
  'lock-reads-clock',
  /** A client releases a lock that is granted after the client has stopped waiting for it (R95). */
  'lock-unwanted-released',
  /**
   * Each node gives every primary a quota, which limits the memory that the primary's partitions may use on that node
   * (R102).
   */
  'pressure-reaches-primaries',
  /** A node's memory for entries is shared fairly among partitions, not among primaries (R103). */
  'room-by-partition',
  /** Regions with a budget get memory before regions without a budget (R104). */
  'budgets-first',
  /** Memory that awaits compaction or reuse does not reduce the room for entries (R105). */
  'garbage-evicts-nothing',
  /** When a node is short of memory, a primary evicts from the regions that have replicas on that node (R106). */
  'evict-where-it-helps',
  /**
   * A primary that has gained partitions does not evict entries merely because its memory quota was computed for fewer
   * partitions (R107).
   */
  'allowance-names-partitions',
  /** A topology record that skips epochs is accepted once a second voter confirms it (R96). */
  'far-record-confirmed',
  /** A topology record that skips epochs is also accepted if the voters can neither confirm nor refute it (R96). */
  'unrefuted-record-believed',
  /** A voter ignores a ballot whose round is so high that other proposers could not exceed it (R97). */
  'ballot-can-be-outbid',
  /** Voters rate-limit any proposer that keeps raising its ballot. The pauses let other proposers finish (R98). */
  'ballots-leave-pauses',
  /**
   * A node accepts or applies a consensus value only if the resulting topology has the hash that the value contains
   * (R99).
   */
  'value-yields-record',
  /** A replica follows a node that claims to be the new primary only after consensus has named that node (R100). */
  'asked-epoch-confirmed',
  /** The committed topology overrides a partition epoch that a primary has merely claimed (R100). */
  'record-overrules-claim',
  /**
   * A client discards its topology as false if an older topology has a higher epoch for some partition, because
   * partition epochs never decrease (R101).
   */
  'client-drops-disproved-record',
  /**
   * When a client asks a node to search many partitions for tags or keys, the node skips each partition whose epoch
   * differs from the epoch in the request (R121).
   */
  'search-names-epoch',
  /**
   * When the table of tag invalidations drops a row from a full hash bucket, the dropped invalidation applies to all
   * tags of that bucket from then on (R122).
   */
  'mark-floor',
  /** A tag invalidation also applies to entries that are already stale (R123). */
  'search-finds-stale',
  /**
   * An invalidation that is recorded in the node-wide table of tag invalidations is not also added to the partition's
   * own history (R123).
   */
  'match-outside-history',
  /**
   * A search for entries to invalidate completes only when a quorum holds all writes that the partition had at the time
   * of the search (R124).
   */
  'search-waits-for-commit',
  /**
   * A search for entries to invalidate completes only when a quorum has acknowledged a later frame, which proves that
   * the node was still primary (R124).
   */
  'search-confirmed',
  /**
   * In a coherent region, a search for entries to invalidate completes only when near caches know of all changes so far
   * (R124).
   */
  'search-waits-for-clients',
  /** A tag invalidation waits until the other nodes have recorded it too (R124). */
  'search-waits-for-peers',
  /**
   * In a scan for keys to delete, each page is returned only after a quorum has confirmed the primary and its log
   * (R124).
   */
  'scan-page-confirmed',
  /**
   * A node sends its peers not only its own tag invalidations, but also the invalidations that it has received from
   * other nodes (R125).
   */
  'marks-relayed',
  /** After reconnecting to a peer, a node resends the tag invalidations that the peer has not acknowledged (R125). */
  'marks-resent',
  /**
   * In a takeover, a replica sends its known tag invalidations to the new primary before it reports its log position
   * (R125).
   */
  'marks-before-positions',
  /**
   * A loaded entry counts as written when the lease to load it was granted, so tag invalidations during the load apply
   * to the entry (R126).
   */
  'load-stamped-at-grant',
  /**
   * Rewriting a value in another encoding does not make the entry count as newer than past tag invalidations (R126).
   */
  'rewrite-keeps-stamp',
  /** A read that names tags checks whether any of them was invalidated after the entry was written (R127). */
  'read-checks-marks',
  /**
   * If a tag invalidation affects the result of a majority read or a coherent read, the read waits until a quorum has
   * recorded that invalidation (R127).
   */
  'marked-read-confirmed',
  /**
   * If two invalidations of a tag each allow stale reads for a while, stale reads stop at the earlier of the two
   * deadlines (R128).
   */
  'earliest-stale-end',
  /** A snapshot includes the node's table of tag invalidations (R129). */
  'snapshot-has-marks',
  /** The node-wide table of tag invalidations is used only once the cluster's feature level supports it (R130). */
  'marks-need-level',
  /** A caller invalidates only entries that it may delete (R131). */
  'invalidation-within-grants',
  /** The node records a caller's tag invalidation only for the keys that the caller has permission to delete (R131). */
  'mark-within-grants',
  /** In a write-behind region, a read that finds no entry is answered from the pending database write (R135). */
  'read-sees-record',
  /** No loaded value is cached while its key has a pending database write (R135). */
  'record-bars-loads',
  /** In a write-behind region, a client that cannot reach the primary does not load from the database (R135). */
  'behind-needs-cluster',
  /** A client flushes a pending write to the database only after a quorum of replicas has stored that write (R136). */
  'flush-committed',
  /**
   * After a region is recreated, its database writes get higher ordering numbers (stamps) than all writes of the old
   * region (R138).
   */
  'stamp-has-generation',
  /**
   * When a client reports a finished database write (SETTLE), only the pending write with the reported version is
   * affected (R139).
   */
  'settle-names-version',
  /** When a database write stops being pending, the node revokes all leases to load the written key (R139). */
  'settle-ends-loads',
  /**
   * If a client reports a finished database write (SETTLE) that is no longer pending, the node drops the cached entry
   * (R139).
   */
  'late-settle-drops',
  /** In a write-through region, a write waits until the previous write of the same key has finished (R140). */
  'through-waits',
  /** A client takes ownership of another client's abandoned write-through before finishing it (R140). */
  'adopt-first',
  /** A partition that restarts after a data loss drops its cached database rows (R143). */
  'clear-after-loss',
  /**
   * A write to some columns of a row (AMEND) replaces a pending write only if both set the same columns, or if the
   * client has merged the two and identifies the pending write (R150).
   */
  'amend-adds-up',
  /** If a write replaces a pending deletion, the deletion is still applied to the table first (R150). */
  'deletion-first',
  /** In a region shared with other sites, a delete is logged even if the key is absent (X1). */
  'site-logs-absent-delete',
  /** A change is sent to other sites only after a quorum holds it (X2). */
  'site-sends-committed',
  /**
   * In the mode `invalidate`, other sites receive each set as a delete. Storing a loaded value sends them nothing (X2).
   */
  'site-loads-stay',
  /** A duplicate change from another site has no effect (X4). */
  'site-skips-repeats',
  /** A change from another site revokes any lease to load the changed key (X4). */
  'site-import-ends-loads',
  /** A change wins over every change that was already known at the site where it was made (X5). */
  'site-successor-wins',
  /**
   * If sites change a key concurrently, a removal wins over a set, a set wins over a loaded value, and a loaded value
   * wins over a value that was merely copied between sites (X5).
   */
  'site-kind-wins',
  /**
   * A value from another site is stored only if it wins over every change of the key that the sending site had not seen
   * (X6).
   */
  'site-reads-backlog',
  /**
   * A value from another site must be compared with the changes that its sender had not seen. If some of those changes
   * are no longer in the replication backlog, the key is removed instead (X6).
   */
  'site-unsure-drops',
  /** An expiry is extended only by a site that had seen every change of the key (X7). */
  'site-extends-seen-only',
  /**
   * If the queue for another site is full, the sender drops the queued values but keeps the keys, and sends a removal
   * for each key (X8).
   */
  'site-keeps-names',
  /** A partition that has missed changes from another site removes all its entries of the affected region (X8). */
  'site-gap-clears',
  /** A partition that restarts after a data loss clears its part of a region shared with other sites (X9). */
  'site-loss-clears',
  /** When the writes of two sites conflict, only one of the sites calls its conflict resolver (X10). */
  'site-one-resolver',
  /**
   * A value from another site is refused if one of its tags has an invalidation that the sending site had not yet seen
   * (X12).
   */
  'site-tags-bar-values',
  /** A client sends no operation that could overtake its earlier operation on the same key (R154). */
  'calls-keep-order',
  /** A node executes an operation only after it has logged the writes that must precede it (R155). */
  'follows-logged',
  /** The retry of an operation whose answer was recorded gets that answer (R157). */
  'retry-gets-recorded-answer',
  /**
   * If a client sends a write and then an invalidation, the write counts as the older of the two, even if the
   * invalidation arrives first (R158).
   */
  'overtaken-write-is-older',
  /** A loaded value is shared only with calls that began before the lease for that load was granted (R159). */
  'passed-value-is-newer',
] as const

export type Rule = (typeof RULES)[number]

export type BrokenRules = ReadonlySet<Rule>

/** Whether the rule is in force: always, except in a test that disables it. */
export function isRuleEnabled(broken: BrokenRules | undefined, rule: Rule): boolean {
  return broken === undefined || !broken.has(rule)
}
