/**
 * Runs the fuzz cases of one target parser. Case `n` of a run with seed `s` equals case 0 of a run with seed `s + n`,
 * so a single seed is enough to reproduce a case.
 *
 * A case fails if the parser
 * - throws anything but a CacheError with a documented code,
 * - makes too many ByteReader calls ("steps") for the size of its input (all binary formats are read with ByteReader),
 * - uses too much memory for the size of its input, or
 * - returns a value that changes when it is encoded and parsed again.
 */

import { inspect, isDeepStrictEqual } from 'node:util'
import { getHeapStatistics } from 'node:v8'
import { ByteReader } from '../../src/kernel/bytes.ts'
import { CacheError } from '../../src/kernel/errors.ts'
import { SeededRandom } from '../../src/kernel/random.ts'
import { hostileInput, join } from './mutations.ts'
import type { Target } from './target.ts'

export interface Finding {
  readonly target: string
  /** The seed that reproduces the case when it is passed to `--seed` together with `--cases 1`. */
  readonly seed: number
  readonly problem: string
  /** The failing input, shrunk as far as possible. */
  readonly input: Uint8Array
}

export interface Counts {
  cases: number
  /** The number of inputs that the parser accepted. All other inputs were rejected. */
  read: number
}

const STEPS_PER_BYTE = 8
const STEPS_MIN = 4096
/**
 * The bytes of memory that a parser may use per byte of input. The limit is high because an LZ4 block can expand up to
 * 255 times.
 */
const MEMORY_PER_BYTE = 2048
const MEMORY_MIN = 16 * 1024 * 1024
/** The time limit for shrinking a failing input. */
const SHRINKING_MS = 5000

/** Thrown to stop a parser that has exceeded its step limit, for example in an endless loop. */
class TooManySteps extends Error {}

let stepsLeft = Number.POSITIVE_INFINITY
const COUNTED = ['uint8', 'skip', 'varint'] as const

/**
 * Counts the read calls of all ByteReaders towards the parser's step limit. Counting ends when the returned function is
 * called.
 */
export function countSteps(): () => void {
  const originals = COUNTED.map((name) => [name, ByteReader.prototype[name]] as const)
  for (const [name, original] of originals) {
    Reflect.set(ByteReader.prototype, name, function (this: ByteReader, ...given: [number]): number {
      if (--stepsLeft < 0) throw new TooManySteps()
      return Reflect.apply(original, this, given)
    })
  }
  return () => {
    for (const [name, original] of originals) Reflect.set(ByteReader.prototype, name, original)
  }
}

export class Fuzzer {
  readonly target: Target
  readonly counts: Counts = { cases: 0, read: 0 }
  readonly #samples: readonly Uint8Array[]

  private constructor(target: Target, samples: readonly Uint8Array[]) {
    this.target = target
    this.#samples = samples
  }

  /**
   * Creates a fuzzer for `target`.
   * @throws Error if one of the target's sample inputs is not valid
   */
  static async of(target: Target): Promise<Fuzzer> {
    // Convert the samples to plain Uint8Arrays. `slice` does not copy a Buffer, so mutations would otherwise change the
    // samples.
    const samples = target.samples().map((sample) => new Uint8Array(sample))
    if (samples.length === 0) throw new Error(`${target.name} has no samples`)
    const counts = { cases: 0, read: 0 }
    for (const sample of samples) {
      const problem = await problemOf(target, sample, counts)
      if (problem !== undefined) throw new Error(`a sample of ${target.name} is not valid: ${problem}`)
    }
    if (counts.read < samples.length) throw new Error(`a sample of ${target.name} is refused`)
    return new Fuzzer(target, samples)
  }

  inputOf(seed: number): Uint8Array {
    return hostileInput(new SeededRandom(seed), this.target, this.#samples)
  }

  /** Runs the case with the given seed, and returns a finding if the case fails. */
  async run(seed: number): Promise<Finding | undefined> {
    const input = this.inputOf(seed)
    this.counts.cases++
    const problem = await problemOf(this.target, input, this.counts)
    if (problem === undefined) return undefined
    const kind = kindOf(problem)
    const fails = async (candidate: Uint8Array): Promise<boolean> =>
      kindOf((await problemOf(this.target, candidate)) ?? '') === kind
    const shrunk = await shrinkInput(input, fails)
    const shown = (await problemOf(this.target, shrunk)) ?? problem
    return { target: this.target.name, seed, problem: shown, input: shrunk }
  }
}

/** Parses the input, and returns a description of how the parser misbehaved, or undefined if it behaved correctly. */
export async function problemOf(
  target: Target,
  input: Uint8Array,
  counts?: Counts,
): Promise<string | undefined> {
  const before = usedBytes()
  stepsLeft = STEPS_MIN + (target.stepsPerByte ?? STEPS_PER_BYTE) * input.length
  try {
    const meaning = await target.read(input)
    const growth = usedBytes() - before
    if (growth > MEMORY_MIN + MEMORY_PER_BYTE * input.length)
      return `memory: ${growth} bytes for ${input.length}`
    if (counts !== undefined) counts.read++
    stepsLeft = Number.POSITIVE_INFINITY
    return target.write === undefined ? undefined : await roundTripProblem(target, target.write, meaning)
  } catch (error) {
    if (error instanceof TooManySteps)
      return `steps: more than ${STEPS_PER_BYTE} for each of ${input.length} bytes`
    if (error instanceof CacheError && target.refusals.includes(error.code)) return undefined
    const { code } = error as { code?: unknown }
    return `throws ${error instanceof Error ? error.constructor.name : typeof error} ${String(code ?? '')}: ${stackOf(error)}`
  } finally {
    stepsLeft = Number.POSITIVE_INFINITY
  }
}

async function roundTripProblem(
  target: Target,
  write: NonNullable<Target['write']>,
  meaning: unknown,
): Promise<string | undefined> {
  const written = write(meaning)
  if (written === undefined) return undefined
  let again: unknown
  try {
    again = await target.read(written)
  } catch (error) {
    return `unreadable: what was read cannot be read again once it is written: ${stackOf(error)}`
  }
  if (isSame(again, meaning)) return undefined
  const settled = target.settles === true ? write(again as never) : undefined
  if (settled !== undefined && isSame(await target.read(settled), again)) return undefined
  return 'changed: it means something else once it is written again'
}

function isSame(a: unknown, b: unknown): boolean {
  try {
    if (isDeepStrictEqual(a, b)) return true
  } catch {
    // `isDeepStrictEqual` is recursive and can overflow the stack on deeply nested values. Fall back to the comparison
    // below.
  }
  // Compare the printed forms, because two invalid dates print identically although they are not deeply equal.
  const options = { depth: 30, maxArrayLength: 1000, maxStringLength: 1000 }
  return inspect(a, options) === inspect(b, options)
}

function stackOf(error: unknown): string {
  return error instanceof Error ? String(error.stack ?? error.message).slice(0, 1200) : String(error)
}

/**
 * Returns the category of a problem, which is its text up to the colon. A shrunk input counts as the same finding if
 * its category is the same.
 */
function kindOf(problem: string): string {
  return problem.slice(0, problem.indexOf(':'))
}

/** Shrinks a failing input by removing ever smaller pieces for as long as the input still fails. */
async function shrinkInput(
  input: Uint8Array,
  fails: (candidate: Uint8Array) => Promise<boolean>,
): Promise<Uint8Array> {
  let best = input
  const endMs = performance.now() + SHRINKING_MS
  for (let size = Math.ceil(input.length / 2); size > 0; size = size === 1 ? 0 : Math.ceil(size / 2)) {
    for (let at = 0; at < best.length && performance.now() < endMs;) {
      const candidate = join(best.subarray(0, at), best.subarray(at + size))
      if (await fails(candidate)) best = candidate
      else at += size
    }
  }
  return best
}

function usedBytes(): number {
  const { used_heap_size, external_memory } = getHeapStatistics()
  return used_heap_size + external_memory
}
