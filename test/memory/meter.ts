/** Samples the memory of the groups, and prints a line for each phase of a run. */

import { say } from '../chaos/say.ts'
import type { MemoryGroup } from './memory-group.ts'
import { MB } from './values.ts'

const SAMPLE_MS = 10

export class Meter implements Disposable {
  /** The phases with a peak above `memory.limit`, which only groups with extra room allow. */
  readonly excesses: string[] = []
  phase = 'start'
  /** The end of the line of the current phase. */
  remark = ''
  readonly #groups: ReadonlyMap<string, MemoryGroup>
  readonly #limitBytes: number
  readonly #timer = setInterval(() => this.#sample(), SAMPLE_MS)
  #hasEnded = false
  #beganMs = performance.now()
  #peak = { id: '', bytes: 0 }

  constructor(groups: ReadonlyMap<string, MemoryGroup>, limitBytes: number) {
    this.#groups = groups
    this.#limitBytes = limitBytes
  }

  get phaseMs(): number {
    return performance.now() - this.#beganMs
  }

  /** Prints the line of the current phase, and begins another. */
  begin(phase: string): void {
    if (this.#hasEnded) return
    this.#print()
    this.phase = phase
    this.remark = ''
    this.#beganMs = performance.now()
    this.#peak = { id: '', bytes: 0 }
  }

  /** Prints the last line. */
  end(): void {
    this.#print()
    this.#hasEnded = true
  }

  [Symbol.dispose](): void {
    clearInterval(this.#timer)
  }

  #print(): void {
    this.#sample()
    const { phase, remark } = this
    const { id, bytes } = this.#peak
    const seconds = (this.phaseMs / 1000).toFixed(1)
    const megabytes = (bytes / MB).toFixed(0)
    say(
      `  ${phase.padEnd(26)}${seconds.padStart(6)} s${megabytes.padStart(6)} MB  ${id.padEnd(7)}${remark}`.trimEnd(),
    )
    if (bytes > this.#limitBytes) this.excesses.push(phase)
  }

  #sample(): void {
    for (const [id, { anonymousBytes: bytes }] of this.#groups)
      if (bytes > this.#peak.bytes) this.#peak = { id, bytes }
  }
}
