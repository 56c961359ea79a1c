/**
 * The safety rules of the cluster protocol, by name. A test can disable a rule and check that the simulation detects
 * the resulting violation. If nothing is detected, the rule is either unnecessary or untested.
 *
 * Only tests can disable rules, through `NodePorts.brokenRules`. There is no option or configuration for it. Most
 * components read their switches once, in the constructor:
 *
 *     this.#fencesEpoch = isRuleEnabled(ports.brokenRules, 'backup-epoch-fence')
 *
 * Other components call `isRuleEnabled` where the rule applies. Outside tests, that costs one comparison with
 * `undefined`.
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
   * A linearizable operation is answered only after all writes that its result depends on are committed. For example, a
   * miss waits until the delete that caused it is committed (R25).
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
  /** A default read needs the primary's lease, or a confirmation that the node is still primary (R180). */
  'default-read-under-lease',
  /** A primary gives up the lease that a node has granted when the stream to that node breaks (R181). */
  'broken-stream-ends-lease',
  /** A write that waits for the last follower is not acknowledged just because that follower leaves (R182). */
  'last-copy-acknowledges-nothing',
  /**
   * A partition's new in-sync set must overlap every quorum that may have acknowledged a write. This includes the
   * quorums of previous in-sync sets, until their writes are known to have reached the current set (R28).
   */
  'unsettled-sets',
  /**
   * A new primary declares its takeover complete (by proposing Settled) only after it has replicated its inherited log
   * to a quorum in the new epoch (R37).
   */
  'settle-after-quorum',
  /**
   * A new primary asks every member of the new in-sync set for its log position, and serves only after all of them have
   * answered (R29).
   */
  'takeover-hears-all',
  /**
   * A replica switches to the new epoch at the same moment as it reports its log position to the new primary. The old
   * primary therefore cannot add a write after the reported position (R30).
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
   * Each transfer of a partition is tied to the topology commit that added the receiving replica. If the replica is
   * removed and added again, the earlier transfer no longer counts (R39).
   */
  'learner-session',
  /**
   * A node that receives a copy of a partition may still have old entries of that partition. The primary's entries
   * replace them, even if the old entries have higher versions (R42).
   */
  'unverified-replaced',
  /**
   * A node that receives a copy of a partition keeps one of its own old entries only if the primary has exactly the
   * same version of that entry (R43).
   */
  'listed-by-version',
  /**
   * A node that receives a copy of a partition may have old entries that it has not yet compared with the primary. If
   * an expiry change arrives for such an entry, the node drops the entry. Applying the change would attach the
   * primary's version to a value that may be wrong (R45).
   */
  'unverified-touch-drops',
  /** A new replica is promoted to follower only when it has copied the whole partition (R44). */
  'promote-only-whole',
  /**
   * When a partition recovers from losing most of its replicas, the new primary waits until the old primary can no
   * longer serve reads (R35).
   */
  'recovered-waits',
  /** When a partition has lost most of its replicas, an incomplete copy is never used to recover it (R46). */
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
  /** When a node stops being primary, the leases that it gave to clients for loading missing keys end (R55). */
  'fill-lease-ends-with-role',
  /**
   * A client's lease to load a missing key survives a change of the partition's epoch if the primary stays the same
   * (R55).
   */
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
  /**
   * A read may pass tags to check. The read is a miss if one of those tags was invalidated after a client began to load
   * the entry (R57).
   */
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
   * A proposal to remove a silent process is valid for only one partition epoch. A late duplicate of the proposal
   * therefore cannot remove that process's successor (R62).
   */
  'silent-names-epoch',
  /** A silent process is removed from the in-sync set, so that a takeover does not wait for it (R62). */
  'silent-leaves',
  /** A new primary proposes the removal of silent replicas that block its takeover (R63). */
  'silence-in-takeover',
  /** A primary removes a silent follower only while a majority of the other replicas responds (R64). */
  'shrink-in-touch',
  /** A primary that suspects it has been replaced refuses even the reads and writes that need no quorum (R65). */
  'weak-reads-in-touch',
  /**
   * If a follower replies that it rejects the primary's epoch for a partition, that reply does not renew the primary's
   * lease on the partition (R66).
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
   * A primary that suspects it has been replaced warns its clients before its next response. The clients then stop
   * trusting their near caches (R72).
   */
  'near-needs-lease',
  /** A near cache measures the age of a value from when the request was sent (R73). */
  'near-from-send',
  /**
   * After a client reconnects, responses on the new stream do not prove that near-cache values from the old stream are
   * still valid (R74).
   */
  'near-per-stream',
  /** A client drops a key from its near cache when it writes that key (R75). */
  'near-own-writes',
  /** A change in a coherent region completes only when all near caches have dropped the old value (R76). */
  'coherent-told',
  /** In a coherent region, no operation reveals a change until all near caches have dropped the old value (R77). */
  'coherent-shown-when-told',
  /**
   * In a region with coherent near caches, an operation on a key waits until all earlier changes of that key are
   * complete (R78).
   */
  'coherent-in-order',
  /** A new primary waits for the expiry of near-cache leases that earlier primaries granted (R79). */
  'coherent-takeover-waits',
  /** A near cache reads the clock at each hit to check the value's age (R73). */
  'near-reads-clock',
  /**
   * In a region with coherent near caches, the primary tells clients only to drop a changed key. It never pushes the
   * new value to them (R77).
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
   * After a data loss, a partition grants no locks for a waiting period, and then logs that the period is over. A new
   * primary that does not find this log record restarts the waiting period (R92).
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
   * A primary that has just gained partitions does not evict entries to meet an outdated memory quota, which was
   * computed for fewer partitions (R107).
   */
  'allowance-names-partitions',
  /**
   * If a node receives a topology that is more than one epoch ahead, the node accepts it once a second voter confirms
   * that the cluster has advanced that far (R96).
   */
  'far-record-confirmed',
  /**
   * If a node receives a topology that is more than one epoch ahead, and the voters can neither confirm nor refute it,
   * the node eventually accepts it (R96).
   */
  'unrefuted-record-believed',
  /** A voter ignores a ballot whose round is so high that other proposers could not exceed it (R97). */
  'ballot-can-be-outbid',
  /** Voters rate-limit any proposer that keeps raising its ballot. The pauses let other proposers finish (R98). */
  'ballots-leave-pauses',
  /**
   * Each proposed topology change includes the hash of the resulting topology. A node accepts or applies the change
   * only if its own result has that hash (R99).
   */
  'value-yields-record',
  /** A replica follows a node that claims to be the new primary only after consensus has named that node (R100). */
  'asked-epoch-confirmed',
  /**
   * If a replica has taken a node's word that it is primary in some epoch, and the committed topology names another
   * node, the topology wins (R100).
   */
  'record-overrules-claim',
  /**
   * A client switches back to a topology with a lower epoch if some partition has a higher epoch there. Partition
   * epochs never decrease, so the client's current topology must be false (R101).
   */
  'client-drops-disproved-record',
  /**
   * When a client asks a node to search many partitions for tags or keys, the node skips each partition whose epoch
   * differs from the epoch in the request (R121).
   */
  'search-names-epoch',
  /**
   * When a full hash bucket in the table of tag invalidations evicts an invalidation, all tags of that bucket count as
   * invalidated at that point. Eviction therefore never revives an entry (R122).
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
   * After a primary has searched a partition for entries to invalidate, it answers only once the state that it searched
   * is replicated to a quorum (R124).
   */
  'search-waits-for-commit',
  /**
   * After a primary has searched a partition for entries to invalidate, it answers only once a quorum has confirmed
   * that it is still primary (R124).
   */
  'search-confirmed',
  /**
   * In a region with coherent near caches, a primary confirms an invalidation only once those caches have been notified
   * of all changes so far (R124).
   */
  'search-waits-for-clients',
  /** A tag invalidation waits until the other nodes have recorded it too (R124). */
  'search-waits-for-peers',
  /**
   * When a client scans for keys to delete, the primary returns each page only after a quorum has stored the scanned
   * state and confirmed that the node is still primary (R124).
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
   * A loaded entry counts as written at the start of its load, when the client got the lease. A tag invalidation during
   * the load therefore applies to the entry (R126).
   */
  'load-stamped-at-grant',
  /**
   * Rewriting a value in another encoding does not make the entry count as newer than past tag invalidations (R126).
   */
  'rewrite-keeps-stamp',
  /**
   * If a client passes tags with a read, the node checks whether any of those tags was invalidated after the entry was
   * written (R127).
   */
  'read-checks-marks',
  /**
   * A read with majority consistency, or for a coherent near cache, reveals a tag invalidation only after a quorum has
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
  /** A caller invalidates only entries that it may delete (R131). */
  'invalidation-within-grants',
  /**
   * If a caller may delete only some keys, the node records its tag invalidations as applying only to those keys
   * (R131).
   */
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
   * When a client reports that it has written a value to the database (SETTLE), the node completes only the pending
   * write with that version. A newer pending write of the key stays pending (R139).
   */
  'settle-names-version',
  /**
   * When a key's pending database write ends, the node revokes all leases to load that key, because those loads may
   * have read the old row (R139).
   */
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
  /** A partition that restarts after a data loss drops the entries that may be outdated (R143, R176). */
  'clear-after-loss',
  /**
   * A write to some columns of a row (AMEND) must not discard the columns of an earlier write that is still pending. It
   * may replace that write only if both set the same columns, or if the client states that it has merged that write
   * into the new write (R150).
   */
  'amend-adds-up',
  /**
   * If a key is written while its deletion from the database is still pending, the old row is still deleted before the
   * new row is written (R150).
   */
  'deletion-first',
  /** In a region shared with other sites, a delete is logged even if the key is absent (X1). */
  'site-logs-absent-delete',
  /** A change is sent to other sites only after a quorum holds it (X2). */
  'site-sends-committed',
  /**
   * In the cross-site mode `invalidate`, setting a key deletes it at the other sites. Caching a value from a loader
   * does not affect the other sites (X2).
   */
  'site-loads-stay',
  /** A duplicate change from another site has no effect (X4). */
  'site-skips-repeats',
  /** A change from another site revokes any lease to load the changed key (X4). */
  'site-import-ends-loads',
  /**
   * If a site changes a key after it has received another change of that key, the later change wins at every site (X5).
   */
  'site-successor-wins',
  /**
   * Concurrent changes of a key at different sites are ranked by kind. From strongest to weakest, the kinds are: a
   * removal, a set, a value from a loader, and a value that was merely copied between sites (X5).
   */
  'site-kind-wins',
  /**
   * A value from another site is stored only if it wins the conflict with every concurrent change of the key. A change
   * is concurrent if the sending site had not seen it (X6).
   */
  'site-reads-backlog',
  /**
   * A value from another site must be checked for conflicts with recent changes in the replication backlog. If the
   * backlog does not reach back far enough, the node removes the key instead of storing the value (X6).
   */
  'site-unsure-drops',
  /**
   * When another site extends a key's expiry, the extension is applied only if that site had seen every change of the
   * key (X7).
   */
  'site-extends-seen-only',
  /**
   * If the queue for another site is full, the sender drops the queued values but keeps the keys, and sends a removal
   * for each key (X8).
   */
  'site-keeps-names',
  /** A partition that has missed changes from another site removes all its entries of the affected region (X8). */
  'site-gap-clears',
  /**
   * If a partition restarts after a data loss, it drops its entries of every region that is shared with other sites
   * (X9).
   */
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
  /** If the primary has recorded its answer to an operation, a retry of that operation gets the same answer (R157). */
  'retry-gets-recorded-answer',
  /**
   * If a client sends a write and then an invalidation, the write counts as the older of the two, even if the
   * invalidation arrives first (R158).
   */
  'overtaken-write-is-older',
  /**
   * A waiting call may use the value that another call has loaded only if the waiting call began before the lease for
   * that load was granted (R159).
   */
  'passed-value-is-newer',
] as const

export type Rule = (typeof RULES)[number]

export type BrokenRules = ReadonlySet<Rule>

/** Whether the rule is in force: always, except in a test that disables it. */
export function isRuleEnabled(broken: BrokenRules | undefined, rule: Rule): boolean {
  return broken === undefined || !broken.has(rule)
}
