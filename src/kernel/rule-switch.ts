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
  /** A restarted process has no role until NodeRestarted is committed (R4). */
  'restart-is-another-node',
  /** A follower refuses log records that carry a different partition epoch than its own (R17). */
  'backup-epoch-fence',
  /** Acknowledgements restart from zero when the epoch changes under the same primary (R18). */
  'acks-per-epoch',
  /** A follower counts towards quorums until the primary learns that the follower's removal is committed (R19). */
  'shrink-after-commit',
  /** A new replica also receives the stored outcomes of operations, so that it can answer retries (R41). */
  'ids-in-sync',
  /** A retry is answered only when the original operation is as durable as the client requested (R16). */
  'retry-waits-for-commit',
  /** An operation's outcome is kept until the client can no longer retry it or its session times out (R15). */
  'ids-until-watermark',
  /** An applied operation fails with OUTCOME_UNKNOWN, never with a definite rejection (R14). */
  'applied-is-unknown',
  /** A linearizable answer waits until everything it may reveal is committed, including absence (R25). */
  'read-waits-for-commit',
  /** An up-to-date read needs a quorum to confirm the primary. A majority read may use a lease instead (R26, R27). */
  'read-under-lease',
  /** A linearizable read needs a quorum's confirmation even under a lease, as the clock may have stopped (R27). */
  'confirm-despite-lease',
  /** A quorum's confirmation of the primary covers only reads that arrived before it was requested (R26). */
  'confirm-after-arrival',
  /** A lease needs the grants of a majority of the in-sync set (R22). */
  'lease-needs-grants',
  /** A new primary also waits for the expiry of the leases that it granted itself (R33). */
  'lease-own-grant',
  /** A lease counts from when the primary sent a frame, not from when the acknowledgement arrived (R20). */
  'lease-from-send',
  /** The primary uses only nine tenths of its lease, to allow for clock drift (R21). */
  'lease-ends-early',
  /** A primary without followers answers only while in contact with a majority of the voters (R23, R26). */
  'lone-primary-needs-voters',
  /** A new in-sync set must overlap every quorum of each earlier set that may have acknowledged writes (R28). */
  'unsettled-sets',
  /** A new primary proposes Settled only after a quorum has acknowledged its initial log in the new epoch (R37). */
  'settle-after-quorum',
  /** A new primary needs an answer from every member of the new in-sync set before it serves (R29). */
  'takeover-hears-all',
  /** A replica adopts the new epoch in the same event-loop turn in which it answers the new primary (R30). */
  'adopt-before-answer',
  /** A new primary waits until all earlier leases must have expired (R32). */
  'takeover-waits-for-leases',
  /** A takeover skips the wait for an old primary's lease only if that exact process is proven dead (R34). */
  'proven-dead-by-process',
  /** A new primary fetches the records that it lacks from the replica with the longest log (R31). */
  'takeover-longest-log',
  /** When copying to a learner begins, the learner discards its log position and operation ids (R40). */
  'learner-forgets',
  /** A learner's copy session is tied to the topology commit that added the learner (R39). */
  'learner-session',
  /** Data copied from the primary replaces a learner's unverified entry, even if its version is older (R42). */
  'unverified-replaced',
  /** A learner keeps an existing entry only if the primary holds exactly the same version (R43). */
  'listed-by-version',
  /** On an expiry change, a learner drops an unverified entry instead of giving it the primary's version (R45). */
  'unverified-touch-drops',
  /** A learner is promoted to follower only when its copy is complete (R44). */
  'promote-only-whole',
  /** After recovery from a lost majority, the new primary waits until the old one cannot serve reads (R35). */
  'recovered-waits',
  /** Recovery from a lost majority never uses a learner's incomplete copy (R46). */
  'recovered-whole',
  /** A learner counts as caught up only if its entry count and digests match the primary's (R146). */
  'copy-compared',
  /** A write or delete of the key ends the lease to load it (R49). */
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
  /** A copy of a partition includes its invalidations (R53). */
  'copy-has-invalidations',
  /** An invalidation hides entries until the log says that they are removed (R56). */
  'hidden-until-removed',
  /** An entry loaded before the invalidation of a tag is absent to reads that name the tag (R57). */
  'load-dated-by-grant',
  /** An invalidation reaches each partition, also one that moves meanwhile (R58). */
  'invalidation-by-partition',
  /** A silent primary is replaced only if the replicas that still hear it cannot form a majority (R60). */
  'silence-of-majority',
  /** After its own stall, a replica reads its pending messages before it judges a peer to be silent (R61). */
  'silence-after-reading',
  /** When a replica asks its peers whether a process is silent, only answers to the latest question count (R61). */
  'silence-latest-question',
  /** Removing a silent process names the partition epoch, so a second report cannot remove its successor (R62). */
  'silent-names-epoch',
  /** A silent process is removed from the in-sync set, so that a takeover does not wait for it (R62). */
  'silent-leaves',
  /** A new primary proposes the removal of silent replicas that block its takeover (R63). */
  'silence-in-takeover',
  /** A primary removes a silent follower only while a majority of the other replicas responds (R64). */
  'shrink-in-touch',
  /** A primary that may have been replaced refuses reads and writes that involve no quorum (R65). */
  'weak-reads-in-touch',
  /** An acknowledgement that rejects a partition's epoch grants no lease on that partition (R66). */
  'refusal-ends-lease',
  /** Clients send unanswered calls to the successor of their primary (R67). */
  'unanswered-calls-move',
  /** No new replicas are copied to a node that is silent (R68). */
  'silent-gets-no-learners',
  /** A node that was silent gets primary roles again only after it has responded steadily for a while (R69). */
  'steady-before-primary',
  /** A primary forwards published messages only while no other node can be primary (R80). */
  'message-under-lease',
  /** The primary registers a near cache as a key's reader at the moment of the read, even for a miss (R70). */
  'near-notes-readers',
  /** Every change is sent to the client before a later answer on the same stream (R71). */
  'near-told-in-order',
  /** A primary that may have been replaced warns near caches before it sends its next response (R72). */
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
  /** Coherent regions send no new values to near caches (R77). */
  'coherent-no-update',
  /** A client's near-cache lease remains in force after its stream has ended (R76). */
  'coherent-lease-outlasts-stream',
  /** Clients drop a partition from their coherent near caches before it moves to another primary (R79). */
  'coherent-move-drops',
  /** The fencing token of a lock is the version of the entry that records the grant (R85). */
  'lock-token-is-version',
  /** A lock is granted once a quorum holds the grant (R86). */
  'lock-held-by-quorum',
  /** A primary extends a lock only while no other node can be primary (R87). */
  'lock-extended-under-lease',
  /** A new primary restarts the full time to live of each lock (R88). */
  'lock-renewed-by-takeover',
  /** After a partition has lost its data, no lock is granted until all earlier locks must have expired (R89). */
  'lock-waits-after-loss',
  /** The ban on locks after a data loss ends only through an entry in the log (R92). */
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
  /** A node gives each primary a quota for the memory that its partitions may use on that node (R102). */
  'pressure-reaches-primaries',
  /** A node's memory for entries is shared fairly among partitions, not among primaries (R103). */
  'room-by-partition',
  /** Regions with a budget get memory before regions without a budget (R104). */
  'budgets-first',
  /** Memory that awaits compaction or reuse does not reduce the room for entries (R105). */
  'garbage-evicts-nothing',
  /** A primary evicts from regions that have copies on the node that lacks room (R106). */
  'evict-where-it-helps',
  /** A primary does not evict merely because its memory quota does not yet cover its new partitions (R107). */
  'allowance-names-partitions',
  /** A topology record that skips epochs is accepted once a second voter confirms it (R96). */
  'far-record-confirmed',
  /** A topology record that skips epochs is also accepted if the voters can neither confirm nor refute it (R96). */
  'unrefuted-record-believed',
  /** A voter ignores a ballot whose round is so high that other proposers could not exceed it (R97). */
  'ballot-can-be-outbid',
  /** Voters rate-limit a proposer that keeps raising its ballot, so that other proposers can finish (R98). */
  'ballots-leave-pauses',
  /** A consensus value is accepted or adopted only if it yields the topology record that its hash names (R99). */
  'value-yields-record',
  /** A replica follows another primary once consensus names it (R100). */
  'asked-epoch-confirmed',
  /** The committed topology overrides a partition epoch that a primary has merely claimed (R100). */
  'record-overrules-claim',
  /** A client discards a topology if a topology with a lower epoch has a higher partition epoch (R101). */
  'client-drops-disproved-record',
  /** A multi-partition search covers a partition only under the epoch that the client has named (R121). */
  'search-names-epoch',
  /** An invalidation stamp evicted from a full bucket still applies, to all tags of that bucket (R122). */
  'mark-floor',
  /** A tag invalidation also applies to entries that are already stale (R123). */
  'search-finds-stale',
  /** An invalidation that has a stamp is not added to the partition's history of invalidated tags (R123). */
  'match-outside-history',
  /** A search of a partition completes only when a quorum holds the log that was searched (R124). */
  'search-waits-for-commit',
  /** A search of a partition completes only when a quorum has acknowledged a frame sent after the search (R124). */
  'search-confirmed',
  /** In a coherent region, a search completes only when near caches know of all changes so far (R124). */
  'search-waits-for-clients',
  /** An invalidation waits until the other nodes have its invalidation stamp (R124). */
  'search-waits-for-peers',
  /** Each page of a scan for keys to delete waits for the same quorum confirmation as a search (R124). */
  'scan-page-confirmed',
  /** A node also forwards the invalidation stamps that it has received from other nodes (R125). */
  'marks-relayed',
  /** Invalidation stamps that were not acknowledged are sent again on the next stream (R125). */
  'marks-resent',
  /** In a takeover, a replica sends its invalidation stamps before it reports its log position (R125). */
  'marks-before-positions',
  /** A loaded entry gets its write stamp from the time when the lease to load it was granted (R126). */
  'load-stamped-at-grant',
  /** An entry keeps its write stamp when the same value is rewritten in another form (R126). */
  'rewrite-keeps-stamp',
  /** Reads that name tags compare their invalidation stamps with the write stamp of the entry (R127). */
  'read-checks-marks',
  /** A majority or coherent read that an invalidation stamp affects waits until a quorum has the stamp (R127). */
  'marked-read-confirmed',
  /** If two invalidations of a tag allow stale reads, the earlier end time applies (R128). */
  'earliest-stale-end',
  /** A snapshot contains the invalidation stamps (R129). */
  'snapshot-has-marks',
  /** Invalidation stamps are used only when the cluster's feature level supports them (R130). */
  'marks-need-level',
  /** A caller invalidates only entries that it may delete (R131). */
  'invalidation-within-grants',
  /** A caller's invalidation stamps apply only to keys that the caller may delete (R131). */
  'mark-within-grants',
  /** In a write-behind region, a read that finds no entry is answered from the pending database write (R135). */
  'read-sees-record',
  /** No loaded value is cached while its key has a pending database write (R135). */
  'record-bars-loads',
  /** In a write-behind region, a client that cannot reach the primary does not load from the database (R135). */
  'behind-needs-cluster',
  /** Clients flush a pending write to the database only after a quorum holds it (R136). */
  'flush-committed',
  /** The database writes of a recreated region get higher stamps than the writes of its predecessor (R138). */
  'stamp-has-generation',
  /** SETTLE, which finishes a pending database write, affects only the version that it names (R139). */
  'settle-names-version',
  /** Removing a pending database write ends the leases to load its key (R139). */
  'settle-ends-loads',
  /** A SETTLE that finds no pending database write drops the cached entry (R139). */
  'late-settle-drops',
  /** In a write-through region, a second writer waits for the first (R140). */
  'through-waits',
  /** A client takes ownership of another client's abandoned write-through before finishing it (R140). */
  'adopt-first',
  /** A partition that restarts after a data loss drops its cached database rows (R143). */
  'clear-after-loss',
  /** AMEND replaces a pending write only if that write has the same columns or is named explicitly (R150). */
  'amend-adds-up',
  /** If a write replaces a pending deletion, the deletion is still applied to the table first (R150). */
  'deletion-first',
  /** In a region shared with other sites, a delete is logged even if the key is absent (X1). */
  'site-logs-absent-delete',
  /** A change is sent to other sites only after a quorum holds it (X2). */
  'site-sends-committed',
  /** In the mode `invalidate`, which sends sets to other sites as deletes, loaded values are not sent (X2). */
  'site-loads-stay',
  /** A duplicate change from another site has no effect (X4). */
  'site-skips-repeats',
  /** A change from another site ends the lease to load its key (X4). */
  'site-import-ends-loads',
  /** A change wins over all changes that its site had already seen (X5). */
  'site-successor-wins',
  /** Among concurrent changes of different sites, the order of priority is removal, set, load, copy (X5). */
  'site-kind-wins',
  /** A value from another site is compared with all changes that the sending site had not seen (X6). */
  'site-reads-backlog',
  /** An imported key is dropped if changes that the sending site had not seen have left the backlog (X6). */
  'site-unsure-drops',
  /** An expiry is extended only by a site that had seen every change of the key (X7). */
  'site-extends-seen-only',
  /** A sender that drops values from its full queue keeps their keys, and sends them as removals (X8). */
  'site-keeps-names',
  /** A gap in the changes from another site clears the receiving partition of the region (X8). */
  'site-gap-clears',
  /** A partition that restarts after a data loss clears its part of a region shared with other sites (X9). */
  'site-loss-clears',
  /** A conflict between two sites is handed to the resolver of only one site (X10). */
  'site-one-resolver',
  /** An imported value is refused if its site had not yet seen an invalidation of one of its tags (X12). */
  'site-tags-bar-values',
  /** A client sends no operation that could overtake its earlier operation on the same key (R154). */
  'calls-keep-order',
  /** A node executes an operation only after it has logged the writes that must precede it (R155). */
  'follows-logged',
  /** The retry of an operation whose answer was recorded gets that answer (R157). */
  'retry-gets-recorded-answer',
  /** A write that is overtaken by its own client's invalidation counts as older than that invalidation (R158). */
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
