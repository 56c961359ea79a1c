/** Samples the memory use of the nodes' cgroups, and prints a line for each phase of a run. */

import { say } from '../chaos/say.ts'
import type { MemoryGroup } from './memory-group.ts'
import { MB } from './values.ts'

const SAMPLE_MS = 10

export class Meter implements Disposable {
  /**
   * The phases whose peak memory exceeded `memory.limit`. This is possible only if the cgroups were enlarged with
   * `--extra`.
   */
  readonly excesses: string[] = []
  phase = 'start'
  /** Text that is appended to the output line of the current phase. */
  remark = ''
  readonly #groups: ReadonlyMap<string, MemoryGroup>
  readonly #timer = setInterval(() => this.#sample(), SAMPLE_MS)
  #hasEnded = false
  #hasExceeded = false
  #beganMs = performance.now()
  #peak = { id: '', bytes: 0 }

  constructor(groups: ReadonlyMap<string, MemoryGroup>) {
    this.#groups = groups
  }

  get phaseMs(): number {
    return performance.now() - this.#beganMs
  }

  /** Prints the output line of the current phase, and starts a new phase. */
  begin(phase: string): void {
    if (this.#hasEnded) return
    this.#print()
    this.phase = phase
    this.remark = ''
    this.#beganMs = performance.now()
    this.#peak = { id: '', bytes: 0 }
  }

  /** Prints the output line of the final phase, and ends the reporting. */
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
      `  ${phase.padEnd(44)}${seconds.padStart(6)} s${megabytes.padStart(6)} MB  ${id.padEnd(7)}${remark}`.trimEnd(),
    )
    if (this.#hasExceeded) this.excesses.push(phase)
    this.#hasExceeded = false
  }

  #sample(): void {
    for (const [id, { anonymousBytes: bytes, limitBytes }] of this.#groups) {
      if (bytes > this.#peak.bytes) this.#peak = { id, bytes }
      this.#hasExceeded ||= bytes > limitBytes
    }
  }
}
