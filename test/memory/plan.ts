/** Derives the random plan of a memory test run from its seed. */

import { integerBetween, SeededRandom } from '../../src/kernel/random.ts'
import { type Crowd, describeCrowd, drawCrowds } from './crowds/crowd.ts'
import { MB, VALUE_BYTES_MAX } from './values.ts'

export interface Plan {
  readonly seed: number
  readonly limitBytes: number
  /** The value sizes, each of which makes up an equal share of the written bytes. */
  readonly valueBytes: readonly number[]
  /**
   * The kind of values. The client compresses `compressed` values, but sends `compressible` values uncompressed so that
   * snapshots compress them.
   */
  readonly content: 'random' | 'compressible' | 'compressed'
  readonly hasTls: boolean
  /** Whether values, snapshots and backups are encrypted. */
  readonly isEncrypted: boolean
  readonly operations: readonly string[]
  readonly crowds: readonly Crowd[]
}

const LIMITS_MB = [256, 256, 256, 256, 256, 320, 320, 384, 384, 512, 512, 1024]
const SIZES = [200, 2000, 16_000, 200_000, 2 * MB, VALUE_BYTES_MAX]
const OPERATIONS_PER_SEED = 4

/** @param given the parts that the command line has fixed */
export function drawPlan(seed: number, operations: readonly string[], given: Partial<Plan>): Plan {
  const random = new SeededRandom(seed)
  const pick = <T>(choices: readonly T[]): T => choices[integerBetween(random, 0, choices.length - 1)] as T
  const plan = {
    seed,
    limitBytes: pick(LIMITS_MB) * MB,
    valueBytes: pick([...SIZES.map((bytes) => [bytes]), SIZES.slice(0, 4), SIZES]),
    content: pick<Plan['content']>(['random', 'random', 'compressible', 'compressed']),
    hasTls: pick([false, true]),
    isEncrypted: pick([false, true]),
    operations: [
      'crowds',
      ...pickOperations(
        seed,
        operations.filter((name) => name !== 'crowds'),
      ),
    ],
    ...given,
  }
  return { crowds: drawCrowds(seed, plan.limitBytes, plan.hasTls), ...plan }
}

export function describePlan(plan: Plan): string {
  return [
    `seed ${plan.seed}: ${plan.limitBytes / MB} MB`,
    `${plan.content} values of ${plan.valueBytes.join('/')} B`,
    plan.hasTls ? 'TLS' : 'no TLS',
    plan.isEncrypted ? 'encryption' : 'no encryption',
    plan.operations
      .map((name) => (name === 'crowds' ? `crowds (${plan.crowds.map(describeCrowd).join(' ')})` : name))
      .join(' '),
  ].join(', ')
}

/**
 * Picks the operations for a seed. Consecutive seeds take disjoint parts of one shuffled list, so that a few seeds
 * cover all operations.
 */
function pickOperations(seed: number, operations: readonly string[]): string[] {
  const handCount = Math.ceil(operations.length / OPERATIONS_PER_SEED)
  const random = new SeededRandom(Math.floor((seed - 1) / handCount))
  const deck: string[] = []
  for (const name of operations) deck.splice(integerBetween(random, 0, deck.length), 0, name)
  return deck.filter((_, at) => at % handCount === seed % handCount)
}
