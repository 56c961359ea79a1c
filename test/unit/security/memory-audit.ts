/** Keeps the lines of an audit log in memory. The test decides whether writes succeed, fail or hang. */

import { CHAIN_START, type ChainEnd } from '../../../src/security/audit-chain.ts'
import type { AuditMedium, OpenedAudit } from '../../../src/security/audit-log.ts'

export class MemoryAudit implements AuditMedium {
  text = ''
  opened: OpenedAudit
  /** If set, every write fails with this error message. */
  error: string | undefined
  isHanging = false
  isClosed = false
  writes = 0
  readonly #held: (() => void)[] = []

  constructor(end: ChainEnd = CHAIN_START) {
    this.opened = { end, removedBytes: 0, isDamaged: false }
  }

  get lines(): string[] {
    return this.text.split('\n').slice(0, -1)
  }

  async open(): Promise<OpenedAudit> {
    return this.opened
  }

  async append(lines: string): Promise<{ isInterrupted: boolean }> {
    this.writes++
    if (this.isHanging) await new Promise<void>((resolve) => this.#held.push(resolve))
    if (this.error !== undefined) throw new Error(this.error)
    this.text += lines
    return { isInterrupted: false }
  }

  /** Ends the simulated hang, and lets the blocked writes continue. */
  release(): void {
    this.isHanging = false
    for (const resolve of this.#held.splice(0)) resolve()
  }

  async close(): Promise<void> {
    this.isClosed = true
  }
}
