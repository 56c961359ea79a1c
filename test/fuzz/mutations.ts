/**
 * Generates hostile inputs by mutating valid samples (see test/support/generators/hostile-bytes.ts) and by splicing several
 * samples together.
 */

import { integerBetween, type Random, uniform } from '../../src/kernel/random.ts'
import { mutated, noise } from '../support/generators/hostile-bytes.ts'
import { bytesOfText, type Target } from './target.ts'

/** The maximum size of a generated input. */
const INPUT_BYTES_MAX = 64 * 1024
/**
 * Encoded boundary values for lengths and counts: 127, 128, 2^31 − 1, 2^32 − 1, 2^32, 2^53 − 1, and varints that are
 * too large.
 */
const EXTREME_VARINTS: readonly Uint8Array[] = [
  Uint8Array.of(0x7f),
  Uint8Array.of(0x80, 0x01),
  Uint8Array.of(0xff, 0xff, 0xff, 0xff, 0x07),
  Uint8Array.of(0xff, 0xff, 0xff, 0xff, 0x0f),
  Uint8Array.of(0x80, 0x80, 0x80, 0x80, 0x10),
  Uint8Array.of(0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x0f),
  Uint8Array.of(0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f),
  Uint8Array.of(0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x01),
]

export function hostileInput(random: Random, target: Target, samples: readonly Uint8Array[]): Uint8Array {
  const pick = (): Uint8Array => samples[integerBetween(random, 0, samples.length - 1)] as Uint8Array
  const dice = uniform(random)
  if (dice < 0.05) return pick()
  if (dice < 0.08) return noise(random, 100)
  const keep = uniform(random) < 0.8 ? (target.headBytes ?? 0) : 0
  let input = pick()
  for (let changes = integerBetween(random, 1, 3); changes > 0; changes--)
    input = changed(random, input, keep, pick, target.words)
  if (input.length > INPUT_BYTES_MAX) input = input.slice(0, INPUT_BYTES_MAX)
  return target.seal !== undefined && uniform(random) < 0.9 ? target.seal(input) : input
}

function changed(
  random: Random,
  input: Uint8Array,
  keep: number,
  pick: () => Uint8Array,
  words: readonly string[] | undefined,
): Uint8Array {
  const from = Math.min(keep, input.length)
  const at = integerBetween(random, from, input.length)
  const end = integerBetween(random, at, Math.min(input.length, at + 16))
  switch (integerBetween(random, 0, words === undefined ? 7 : 11)) {
    case 0: {
      // Join the beginning of this input to the end of another sample.
      const other = pick()
      return join(input.subarray(0, at), other.subarray(integerBetween(random, 0, other.length)))
    }
    case 1:
      return join(input.subarray(0, at), extreme(random), input.subarray(at))
    case 2:
      return join(input.subarray(0, at), extreme(random), input.subarray(end))
    case 3: {
      // Repeat a piece many times, which produces deep nesting or a very long list.
      const piece = input.subarray(at, end)
      const times = 2 ** integerBetween(random, 1, 12)
      const repeated = new Uint8Array(piece.length * times)
      for (let i = 0; i < times; i++) repeated.set(piece, i * piece.length)
      return join(input.subarray(0, end), repeated, input.subarray(end))
    }
    case 8:
    case 9:
    case 10:
    case 11: {
      const word = bytesOfText(words?.[integerBetween(random, 0, words.length - 1)] ?? '')
      return join(input.subarray(0, at), word, input.subarray(uniform(random) < 0.5 ? at : end))
    }
    default:
      return mutated(random, input, from)
  }
}

function extreme(random: Random): Uint8Array {
  return EXTREME_VARINTS[integerBetween(random, 0, EXTREME_VARINTS.length - 1)] as Uint8Array
}

export function join(...parts: readonly Uint8Array[]): Uint8Array {
  const joined = new Uint8Array(parts.reduce((bytes, part) => bytes + part.length, 0))
  let at = 0
  for (const part of parts) {
    joined.set(part, at)
    at += part.length
  }
  return joined
}
