/**
 * Verifies the hash chain of an audit log, to detect entries that were changed, removed or inserted. The caller adds
 * the lines in order.
 *
 * Each entry holds the hash of the previous entry, which reveals any change to that previous entry. The chain alone
 * cannot reveal that the last entry was changed, or that entries were cut off the end. For that, the caller can supply
 * an entry's hash that was stored elsewhere, which proves that the log is intact up to that entry.
 */

import { type AuditRecord, type ChainEnd, hashOf, parseLine } from './audit-chain.ts'

/**
 * The kind of defect in an audit log. `changed` means that an entry's hash differs from the hash in the next entry, and
 * `missing` that entries were removed.
 */
export type AuditFindingKind = 'changed' | 'missing' | 'no-entry' | 'incomplete'

export interface AuditFinding {
  /** The file name and line number at which the defect was found. */
  readonly place: string
  readonly kind: AuditFindingKind
  /** `first` and `last` give the range of sequence numbers of the affected entries. */
  readonly first: number
  readonly last: number
  /**
   * `since` and `until` are the times of the entries before and after the defect, or undefined if there is no such
   * entry.
   */
  readonly since: string | undefined
  readonly until: string | undefined
}

export interface AuditVerdict {
  /** Whether the log is intact, meaning that `findings` is empty. */
  readonly whole: boolean
  readonly entries: number
  /** The sequence number of the oldest remaining entry. Any earlier entries were removed by log rotation. */
  readonly first: number
  readonly since: string | undefined
  readonly until: string | undefined
  /** The last line of the log. Store its hash elsewhere to verify the log later. */
  readonly end: ChainEnd
  readonly findings: readonly AuditFinding[]
  /** The number of entries that the node could not write, according to its own `audit.missing` entries. */
  readonly lost: number
  /** The sequence number of the entry that has the expected hash, or undefined if no entry has that hash. */
  readonly proven: number | undefined
}

const FINDINGS_MAX = 1000

export class AuditCheck {
  readonly #hash: string | undefined
  readonly #findings: AuditFinding[] = []
  #entries = 0
  #lost = 0
  #oldest: AuditRecord | undefined
  #newest: AuditRecord | undefined
  #end: ChainEnd | undefined
  #proven: number | undefined
  /**
   * A tentative finding that the latest line lacks its line feed. It is reported only if more lines follow. At the end
   * of the log, an incomplete line just means that the node is still writing or has crashed.
   */
  #incomplete: AuditFinding | undefined

  /** @param hash the hash of an entry that the chain is expected to contain */
  constructor(hash?: string) {
    this.#hash = hash
  }

  /**
   * Checks the next line of the log.
   * @param line the line without its line feed
   * @param isWhole whether the line ended with a line feed
   */
  add(line: Uint8Array, place: string, isWhole = true): void {
    const sequence = (this.#end?.sequence ?? 0) + 1
    const since = this.#newest?.time
    if (this.#incomplete !== undefined) this.#addFinding(this.#incomplete)
    this.#incomplete = isWhole
      ? undefined
      : { place, kind: 'incomplete', first: sequence, last: sequence, since, until: undefined }
    if (!isWhole) return
    const record = parseLine(Buffer.from(line).toString())
    const hash = hashOf(line)
    if (hash === this.#hash) this.#proven = record?.sequence ?? sequence
    if (record === undefined) {
      this.#addFinding({ place, kind: 'no-entry', first: sequence, last: sequence, since, until: undefined })
      this.#end = { sequence, hash }
      return
    }
    this.#checkLink(record, place)
    this.#entries++
    this.#oldest ??= record
    this.#newest = record
    this.#end = { sequence: record.sequence, hash }
    const { entries } = record.details ?? {}
    if (record.action === 'audit.missing' && typeof entries === 'number') this.#lost += entries
  }

  get verdict(): AuditVerdict {
    return {
      whole: this.#findings.length === 0,
      entries: this.#entries,
      first: this.#oldest?.sequence ?? 0,
      since: this.#oldest?.time,
      until: this.#newest?.time,
      end: this.#end ?? { sequence: 0, hash: '' },
      findings: this.#findings,
      lost: this.#lost,
      proven: this.#proven,
    }
  }

  #checkLink({ sequence, previous, time: until }: AuditRecord, place: string): void {
    const end = this.#end
    // The oldest available entry has no predecessor to compare with. The only possible check is that entry number 1 has
    // an empty `previous` hash.
    if (end === undefined) {
      if (sequence === 1 && previous !== '')
        this.#addFinding({ place, kind: 'changed', first: 1, last: 1, since: undefined, until })
      return
    }
    const since = this.#newest?.time
    if (sequence > end.sequence + 1)
      this.#addFinding({ place, kind: 'missing', first: end.sequence + 1, last: sequence - 1, since, until })
    else if (previous !== end.hash || sequence !== end.sequence + 1)
      this.#addFinding({ place, kind: 'changed', first: end.sequence, last: end.sequence, since, until })
  }

  #addFinding(finding: AuditFinding): void {
    if (this.#findings.length < FINDINGS_MAX) this.#findings.push(finding)
  }
}
