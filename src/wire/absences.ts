/**
 * A *cached absence* records that a loader found nothing (`negativeTtl`). It is stored as an entry whose value is
 * `undefined`. A node cannot tell that from an encrypted or versioned value, so the client marks the codec byte.
 *
 * Only FETCH finds such an entry, and only removals act on it. To all other operations its key has no entry. A node
 * takes the mark off a codec byte that it sends to a client or another site, because earlier releases cannot read it.
 */

/** The first protocol version in which nodes accept the mark. */
export const ABSENCE_VERSION = 14

const ABSENCE_MARK = 0x40

export function isAbsence(codec: number): boolean {
  return (codec & ABSENCE_MARK) !== 0
}

export function withAbsenceMark(codec: number): number {
  return codec | ABSENCE_MARK
}

export function withoutAbsenceMark(codec: number): number {
  return codec & ~ABSENCE_MARK
}
