/**
 * The safety rules of the cluster protocol, by name. A test can disable one and check that the simulation detects it. A
 * rule whose absence goes undetected is either unnecessary or untested.
 *
 * Only tests disable rules, through the ports of a node (`NodePorts.brokenRules`); no option or configuration does. Most
 * components read their switches once, in the constructor:
 *
 *     this.#fencesEpoch = keeps(ports.brokenRules, 'backup-epoch-fence')
 *
 * Others call `keeps` where the rule applies. Outside tests, that costs one comparison with `undefined`.
 */

/** The number after each description is the rule's number in docs/internals/replication.md. */
export const RULES = [
  /** A learner's acknowledgement counts for no quorum (R13). */
  'learner-not-counted',
  /** A quorum is a majority of the in-sync set, regardless of the durability that a call requests (R12). */
  'set-majority',
  /** A restarted process has no role until NodeRestarted is committed (R4). */
  'restart-is-another-node',
  /** A section of the log from another partition epoch is refused (R17). */
  'backup-epoch-fence',
  /** Acknowledgements restart from zero when the epoch changes under the same primary (R18). */
  'acks-per-epoch',
  /** A follower counts until its primary has learned that its removal is committed (R19). */
  'shrink-after-commit',
  /** A learner also receives the table of operation ids (R41). */
  'ids-in-sync',
  /** A retried operation is answered once the original is committed as requested (R16). */
  'retry-waits-for-commit',
  /** Outcomes are kept until the watermark or the time limit passes them (R15). */
  'ids-until-watermark',
  /** An applied operation fails with OUTCOME_UNKNOWN, never with a definite rejection (R14). */
  'applied-is-unknown',
  /** A linearizable answer waits until everything it may reveal is committed, including absence (R25). */
  'read-waits-for-commit',
  /** An answer that must be current needs a confirmation round or, where that is enough, a lease (R26, R27). */
  'read-under-lease',
  /** A linearizable read needs a confirmation round even under a lease, whose clock may have stopped (R27). */
  'confirm-despite-lease',
  /** A confirmation round serves only requests that arrived before it began (R26). */
  'confirm-after-arrival',
  /** A lease needs the grants of a majority of the in-sync set (R22). */
  'lease-needs-grants',
  /** A primary's own grant counts in a takeover (R33). */
  'lease-own-grant',
  /** A lease starts when the frame whose acknowledgement granted it was sent (R20). */
  'lease-from-send',
  /** A lease ends a tenth earlier for its holder (R21). */
  'lease-ends-early',
  /** A primary that is alone in its set answers only while in contact with a majority of voters (R23, R26). */
  'lone-primary-needs-voters',
  /** A new set must include every set that may have acknowledged writes (R28). */
  'unsettled-sets',
  /** Settled is committed once a quorum holds, in this epoch, everything that existed at its beginning (R37). */
  'settle-after-quorum',
  /** A new primary needs an answer from every member of the new set (R29). */
  'takeover-hears-all',
  /** A member adopts the epoch in the same event-loop turn in which it answers the takeover (R30). */
  'adopt-before-answer',
  /** A new primary waits until all earlier leases must have expired (R32). */
  'takeover-waits-for-leases',
  /** Only the confirmed death of that exact process makes the wait for its lease unnecessary (R34). */
  'proven-dead-by-process',
  /** A new primary fetches the entries of the longest log (R31). */
  'takeover-longest-log',
  /** A learner's session begins without a log position and operation ids (R40). */
  'learner-forgets',
  /** A learner's session belongs to one commit (R39). */
  'learner-session',
  /** The primary's first statement about an unverified key replaces it, even with an older version (R42). */
  'unverified-replaced',
  /** An entry that a learner lists is kept only if the primary holds exactly that version (R43). */
  'listed-by-version',
  /** A change of the expiry alone does not give an unverified entry the primary's version (R45). */
  'unverified-touch-drops',
  /** Only a complete learner is promoted (R44). */
  'promote-only-whole',
  /** After Recovered, the new primary waits as long as its predecessor may still serve reads (R35). */
  'recovered-waits',
  /** Recovered never uses an incomplete learner (R46). */
  'recovered-whole',
  /** A learner is caught up only with the count and the digests of its primary (R146). */
  'copy-compared',
  /** A write or delete of the key ends the lease to load it (R49). */
  'write-ends-load',
  /** A loaded value is refused if one of its tags was invalidated meanwhile (R50). */
  'tag-refuses-load',
  /** Only the holder of the present lease stores what it loaded (R51). */
  'load-needs-token',
  /** One client at a time has the lease to load an entry (R54). */
  'one-load-at-a-time',
  /** Leases end when the primary loses its role (R55). */
  'fill-lease-ends-with-role',
  /** Leases last when the epoch changes under the same primary (R55). */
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
  /** A silent process is replaced once so many members do not hear it that it has no majority (R60). */
  'silence-of-majority',
  /** Members look for silence after they have read what arrived during a stall (R61). */
  'silence-after-reading',
  /** Only answers to the latest question count (R61). */
  'silence-latest-question',
  /** The removal of a silent process names the partition's epoch (R62). */
  'silent-names-epoch',
  /** A silent process leaves the in-sync set (R62). */
  'silent-leaves',
  /** A new primary has silent members removed that it waits for (R63). */
  'silence-in-takeover',
  /** A primary removes silent members only while a majority of the others answers (R64). */
  'shrink-in-touch',
  /** A primary that may have been replaced refuses what no quorum confirms (R65). */
  'weak-reads-in-touch',
  /** An acknowledgement that refuses a partition grants no lease on it (R66). */
  'refusal-ends-lease',
  /** Clients send unanswered calls to the successor of their primary (R67). */
  'unanswered-calls-move',
  /** A silent node gets no learners (R68). */
  'silent-gets-no-learners',
  /** A node that was silent gets primaries once it is steady (R69). */
  'steady-before-primary',
  /** A primary passes messages on only while no other node can be primary (R80). */
  'message-under-lease',
  /** The primary notes who keeps an answer when it reads the value, absence included (R70). */
  'near-notes-readers',
  /** Every change is sent to the client before a later answer on the same stream (R71). */
  'near-told-in-order',
  /** A node that may have been replaced says so before its next answer (R72). */
  'near-needs-lease',
  /** An answer is trusted from when its request was sent (R73). */
  'near-from-send',
  /** A stream says nothing about the answers of an earlier one (R74). */
  'near-per-stream',
  /** A client drops what its near cache holds for a key that it writes (R75). */
  'near-own-writes',
  /** A change in a coherent region is complete once each client that cached the former answer has dropped it (R76). */
  'coherent-told',
  /** Nothing shows a change before it is complete (R77). */
  'coherent-shown-when-told',
  /** What waits for a key waits for all earlier changes of it (R78). */
  'coherent-in-order',
  /** A new primary waits for clients of which only an earlier one knows (R79). */
  'coherent-takeover-waits',
  /** A near cache reads the clock at each hit (R73). */
  'near-reads-clock',
  /** Coherent regions send no new values to near caches (R77). */
  'coherent-no-update',
  /** The lease of a client runs on when its stream ends (R76). */
  'coherent-lease-outlasts-stream',
  /** Clients drop a partition before it is handed over (R79). */
  'coherent-move-drops',
  /** The fencing token of a lock is the version of its grant (R85). */
  'lock-token-is-version',
  /** A lock is granted once a quorum holds the grant (R86). */
  'lock-held-by-quorum',
  /** A primary extends a lock only while no other node can be primary (R87). */
  'lock-extended-under-lease',
  /** A new primary gives each lock its whole time again (R88). */
  'lock-renewed-by-takeover',
  /** After a loss of the partition no lock is granted until all earlier ones are over (R89). */
  'lock-waits-after-loss',
  /** The end of that wait is logged, and nothing else ends it (R92). */
  'lock-wait-is-marked',
  /** Only who names the grant ends or extends a lock (R90). */
  'lock-names-grant',
  /** A client that asks again keeps its place in the queue (R91). */
  'lock-keeps-place',
  /** A client counts the time of a lock from when it sent the request (R93). */
  'lock-from-send',
  /** A client reads the clock whenever it uses a lock (R94). */
  'lock-reads-clock',
  /** A client that gave up releases what it is granted (R95). */
  'lock-unwanted-released',
  /** A node tells each primary how much of its memory that may fill (R102). */
  'pressure-reaches-primaries',
  /** The room of a node is divided by partitions, not by primaries (R103). */
  'room-by-partition',
  /** Regions with a budget get the room before those without (R104). */
  'budgets-first',
  /** Memory that awaits compaction or reuse does not reduce the room for entries (R105). */
  'garbage-evicts-nothing',
  /** A primary evicts from regions that have copies on the node that lacks room (R106). */
  'evict-where-it-helps',
  /** Partitions that a memory quota does not include yet are no reason to evict (R107). */
  'allowance-names-partitions',
  /** A record that skips epochs is believed once a second voter confirms it (R96). */
  'far-record-confirmed',
  /** It is also believed if the voters can neither confirm nor refute it (R96). */
  'unrefuted-record-believed',
  /** No ballot is taken that the others could not outbid (R97). */
  'ballot-can-be-outbid',
  /** A node that keeps outbidding the others has to leave them pauses (R98). */
  'ballots-leave-pauses',
  /** A value is accepted or completed only if it yields the next record (R99). */
  'value-yields-record',
  /** A replica follows another primary once consensus names it (R100). */
  'asked-epoch-confirmed',
  /** The record replaces an epoch that a primary only claimed (R100). */
  'record-overrules-claim',
  /** A client gives up a record that one of a lower epoch disproves (R101). */
  'client-drops-disproved-record',
  /** A search covers only partitions whose epoch the client has named (R121). */
  'search-names-epoch',
  /** A full bucket of invalidation stamps keeps what it drops as a floor (R122). */
  'mark-floor',
  /** Stale entries match an invalidation, too (R123). */
  'search-finds-stale',
  /** The record of a marked tag stays out of the partition's history (R123). */
  'match-outside-history',
  /** A search covers a partition once a quorum holds the log that was searched (R124). */
  'search-waits-for-commit',
  /** A search covers a partition once a quorum has acknowledged a later frame (R124). */
  'search-confirmed',
  /** A search covers a coherent partition once clients know of its changes (R124). */
  'search-waits-for-clients',
  /** An invalidation waits until the other nodes have its invalidation stamp (R124). */
  'search-waits-for-peers',
  /** The pages of a scan that deletes wait likewise (R124). */
  'scan-page-confirmed',
  /** A node passes on the invalidation stamps of others (R125). */
  'marks-relayed',
  /** Invalidation stamps that were not acknowledged are sent again on the next stream (R125). */
  'marks-resent',
  /** A member sends its invalidation stamps before its position (R125). */
  'marks-before-positions',
  /** A loaded entry has the stamp of its grant (R126). */
  'load-stamped-at-grant',
  /** A value that is stored in another form keeps its stamp (R126). */
  'rewrite-keeps-stamp',
  /** Reads that name tags compare their invalidation stamps with the write stamp of the entry (R127). */
  'read-checks-marks',
  /** A strong read that an invalidation stamp affects waits for a confirmation round (R127). */
  'marked-read-confirmed',
  /** Of two ends of stale entries the earlier one counts (R128). */
  'earliest-stale-end',
  /** A snapshot contains the invalidation stamps (R129). */
  'snapshot-has-marks',
  /** Invalidation stamps are used from their feature level on (R130). */
  'marks-need-level',
  /** A caller invalidates only entries that it may delete (R131). */
  'invalidation-within-grants',
  /** Its invalidation stamps concern only keys that it may delete (R131). */
  'mark-within-grants',
  /** In a write-behind region, a read that finds no entry is answered from the pending record (R135). */
  'read-sees-record',
  /** No loaded value is cached while its key has a pending record (R135). */
  'record-bars-loads',
  /** In a write-behind region, a client loads nothing without the cluster (R135). */
  'behind-needs-cluster',
  /** Clients get only records that a quorum holds (R136). */
  'flush-committed',
  /** The stamps of a region that was created again exceed those of the one before (R138). */
  'stamp-has-generation',
  /** SETTLE changes only the record that it names (R139). */
  'settle-names-version',
  /** Removing a record ends the loads of its key (R139). */
  'settle-ends-loads',
  /** A SETTLE that finds no record drops the entry (R139). */
  'late-settle-drops',
  /** In a write-through region, a second writer waits for the first (R140). */
  'through-waits',
  /** A client adopts the write-through of another before it finishes it (R140). */
  'adopt-first',
  /** A partition that starts over drops its cached copies of rows (R143). */
  'clear-after-loss',
  /** AMEND replaces only a record that has its note, or that it names (R150). */
  'amend-adds-up',
  /** A pending deletion that a write has replaced reaches the table before that write (R150). */
  'deletion-first',
  /** In a region with other sites, a delete that finds nothing is logged (X1). */
  'site-logs-absent-delete',
  /** Only what a quorum holds is sent to other sites (X2). */
  'site-sends-committed',
  /** Where sets travel as deletes, loads do not travel (X2). */
  'site-loads-stay',
  /** A change that has arrived before has no effect (X4). */
  'site-skips-repeats',
  /** An arriving change ends the load of its key (X4). */
  'site-import-ends-loads',
  /** A change beats those that it had seen (X5). */
  'site-successor-wins',
  /** Otherwise a removal beats a set, a set a load, and a load a copy (X5). */
  'site-kind-wins',
  /** An arriving value is compared with the changes that it had not seen (X6). */
  'site-reads-backlog',
  /** If some of those are unknown, its key is dropped (X6). */
  'site-unsure-drops',
  /** An expiry is extended only by a site that had seen every change of the key (X7). */
  'site-extends-seen-only',
  /** A sender that drops values keeps their keys (X8). */
  'site-keeps-names',
  /** A gap clears the partition (X8). */
  'site-gap-clears',
  /** A partition that starts over clears the region there (X9). */
  'site-loss-clears',
  /** Only one of two sites raises their conflict (X10). */
  'site-one-resolver',
  /** A value is refused if it had not seen an invalidation of one of its tags (X12). */
  'site-tags-bar-values',
  /** A client sends no operation that could overtake an earlier one of its key (R154). */
  'calls-keep-order',
  /** A node carries an operation out only if those that it follows were logged (R155). */
  'follows-logged',
  /** The retry of an operation whose answer was recorded gets that answer (R157). */
  'retry-gets-recorded-answer',
  /** A write that an invalidation of its client has overtaken counts as older than that invalidation (R158). */
  'overtaken-write-is-older',
  /** A loaded value is passed only to callers that waited before its lease was granted (R159). */
  'passed-value-is-newer',
] as const

export type Rule = (typeof RULES)[number]

export type BrokenRules = ReadonlySet<Rule>

/** Whether the rule is in force: always, except in a test that disables it. */
export function keeps(broken: BrokenRules | undefined, rule: Rule): boolean {
  return broken === undefined || !broken.has(rule)
}
