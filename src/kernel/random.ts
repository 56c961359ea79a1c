/**
 * The interface for random numbers, and a seeded generator for simulations (xoshiro128**, Blackman & Vigna 2018, seeded
 * by splitmix32).
 */

export interface Random {
  /** Returns a uniformly distributed integer from 0 to 2^32 − 1. */
  uint32(): number
}

/** Returns a uniformly distributed number in [0, 1), with 32 bits of resolution. */
export function uniform(random: Random): number {
  return random.uint32() / 0x1_0000_0000
}

/** Returns a uniformly distributed integer from `min` to `max`, inclusive. */
export function integerBetween(random: Random, min: number, max: number): number {
  return min + Math.floor(uniform(random) * (max - min + 1))
}

/** Returns a string of `digits` lower-case hexadecimal digits, with 4 random bits each. */
export function randomHex(random: Random, digits: number): string {
  let text = ''
  while (text.length < digits) text += random.uint32().toString(16).padStart(8, '0')
  return text.slice(0, digits)
}

/** Shuffles the array in place (Fisher and Yates). */
export function shuffled<T>(items: T[], random: Random): T[] {
  for (let i = items.length - 1; i > 0; i--) {
    const j = integerBetween(random, 0, i)
    ;[items[i], items[j]] = [items[j] as T, items[i] as T]
  }
  return items
}

export class SeededRandom implements Random {
  readonly #state: Uint32Array = new Uint32Array(4)

  /** The same seed (mod 2^32) produces the same numbers on every machine. */
  constructor(seed: number) {
    let s = seed >>> 0
    for (let i = 0; i < 4; i++) {
      s = (s + 0x9e3779b9) >>> 0
      let z = s
      z = Math.imul(z ^ (z >>> 16), 0x85ebca6b)
      z = Math.imul(z ^ (z >>> 13), 0xc2b2ae35)
      this.#state[i] = z ^ (z >>> 16)
    }
  }

  uint32(): number {
    // The state always has four elements; the tuple type avoids a check at each of the twelve uses.
    const s = this.#state as unknown as [number, number, number, number]
    const scrambled = Math.imul(rotateLeft(Math.imul(s[1], 5), 7), 9) >>> 0
    const t = s[1] << 9
    s[2] ^= s[0]
    s[3] ^= s[1]
    s[1] ^= s[2]
    s[0] ^= s[3]
    s[2] ^= t
    s[3] = rotateLeft(s[3], 11)
    return scrambled
  }
}

function rotateLeft(x: number, bits: number): number {
  return (x << bits) | (x >>> (32 - bits))
}
