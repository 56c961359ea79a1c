/** Measures the cost of access rules, by running the same clients with the same credentials with and without rules. */

import { SeededRandom } from '../../src/kernel/random.ts'
import { hashOfToken, newToken } from '../../src/security/tokens.ts'
import { costOf, type Load, type Variant } from './clusters.ts'

/**
 * Rule patterns that do not match the benchmark's keys, but that nodes must check in addition to the matching pattern.
 */
const OTHERS = ['session:*', 'cart:*', 'product:*']

export function measureRules(load: Load): Promise<number> {
  const token = newToken(new SeededRandom(1))
  const auth = `auth: { tokens: [{ name: bench, hash: '${hashOfToken(token)}', roles: [bench] }] }`
  const rules = [...OTHERS, 'user*'].map(
    (pattern) => `{ pattern: '${pattern}', permissions: [read, write, delete], roles: [bench] }`,
  )
  const variables = { RINGCACHE_TOKEN: token }
  const variant = (name: string, ...sections: readonly string[]): Variant => ({
    name,
    settings: { sections: [auth, ...sections] },
    variables,
  })
  return costOf(variant('no rules'), variant('rules', `access: [${rules.join(', ')}]`), load)
}
