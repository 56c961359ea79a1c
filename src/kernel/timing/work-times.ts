/** Records how much time each kind of long work takes, and which kind has caused a stall. */

export const WORK_KINDS = [
  'batches',
  'replication',
  'scan',
  'invalidation',
  'clear',
  'expiry',
  'eviction',
  'compaction',
  'takeover',
  'copy',
  'snapshot',
  'backup',
  'inspection',
  'topology',
  'gc',
] as const

export type WorkKind = (typeof WORK_KINDS)[number]

/** Shorter pieces of work make no call slow. */
const LONG_MS = 5
const LONG_PIECES_MAX = 1024

export class WorkTimes {
  readonly totalsMs: Map<WorkKind, number> = new Map(WORK_KINDS.map((kind) => [kind, 0]))
  readonly #longPieces: { readonly kind: WorkKind; readonly startMs: number; readonly endMs: number }[] = []

  /** Records a piece of work during which the event loop did nothing else. */
  record(kind: WorkKind, startMs: number, endMs: number): void {
    this.totalsMs.set(kind, (this.totalsMs.get(kind) ?? 0) + endMs - startMs)
    if (endMs - startMs >= LONG_MS && this.#longPieces.push({ kind, startMs, endMs }) > LONG_PIECES_MAX)
      this.#longPieces.shift()
  }

  /** Returns the kind whose long pieces fill most of this period. A collection counts before the work that it interrupts. */
  blame(fromMs: number, toMs: number): WorkKind | undefined {
    const fillsPeriod = (kind: WorkKind): boolean =>
      this.#longPieces
        .filter((piece) => piece.kind === kind)
        .reduce(
          (sum, { startMs, endMs }) => sum + Math.max(0, Math.min(toMs, endMs) - Math.max(fromMs, startMs)),
          0,
        ) >=
      (toMs - fromMs) / 2
    return WORK_KINDS.findLast(fillsPeriod)
  }
}
