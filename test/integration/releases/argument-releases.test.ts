/**
 * Makes the calls with generated wrong arguments on the clients of earlier releases too. Wherever such a release gave
 * the result that the caller meant, this build must still give it.
 */

import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { isDeepStrictEqual } from 'node:util'
import { expect, it, onTestFinished, vi } from 'vitest'
import { createTestCluster } from '../../../src/testing/test-cluster.ts'
import { buildRelease, hasCommit, RELEASES } from '../../harness/earlier-release.ts'
import {
  mistakesOf,
  type Outcome,
  subjectOf,
  validArgumentsOf,
} from '../../support/clients/mistaken-calls.ts'

/** These methods are right if they return the right value, even if they cache nothing. */
const LOADS = /^(getOrSet|getOrSetMany|wrap)$/
/** The mistakes that gave the right result only by chance, and stay refused. */
const RIGHT_BY_CHANCE = [
  // A write ignored options that were not an object, although they may hold a condition, a time to live or another key.
  /^(\w+\.)?(m?set|m?delete|expire|touch|(in|de)crement|count|getAndDelete|clear|execute|region): argument \d is /,
  // JavaScript converted an array or a buffer to the right text.
  /: (timeout|ttl|algorithm) is (in an array|a buffer)$|^invalidate: argument 1 is (in an array|a buffer)$/,
  // This call finds nothing to remove here, and failed otherwise.
  /^removeOldVersions: (durability|replication) /,
]
/** The options that the two oldest releases ignored with any value, because they did not have them. */
const LATER_OPTIONS: Record<string, RegExp> = {
  [RELEASES.first]: /: (tags|maxStaleness|replication|grace|accessControl|mode|version) |^close: /,
  [RELEASES.withoutMarks]: /^region: version |: replication |^close: /,
}
const ENCRYPTION = { encryption: { keys: [{ id: 'one', key: Buffer.alloc(32, 1) }] } }

async function openSubject(create: typeof createTestCluster, options: object) {
  const cluster = await create({ nodes: 1, regions: [{ name: 'users' }] })
  onTestFinished(() => cluster.close())
  const connect = () => cluster.connect({ region: 'users', ...options })
  const cache = await connect()
  return subjectOf({ cache, copies: cache, connect, run: (promise) => cluster.run(promise) })
}

it.for(Object.values(RELEASES).filter(hasCommit))(
  'the calls that gave the right result in %s still give it',
  async (commit) => {
    const warn = vi.spyOn(process, 'emitWarning').mockImplementation(() => {})
    onTestFinished(() => warn.mockRestore())
    const testing = await import(pathToFileURL(join(buildRelease(commit), 'dist/testing/index.js')).href)
    const options = commit === RELEASES.first ? {} : ENCRYPTION
    const earlier = await openSubject(testing.createTestCluster, options)
    const current = await openSubject(createTestCluster, options)
    const faults: string[] = []
    let comparedCount = 0
    for (const path of earlier.paths.filter((one) => current.paths.includes(one))) {
      const shown = ({ error, result, change }: Outcome) => [
        error,
        result,
        LOADS.test(path) ? undefined : change,
      ]
      for (const { title, args, meanings } of mistakesOf(path, validArgumentsOf(path) ?? [])) {
        // An iterator among the arguments is used up by one call, so it can serve only one of the two clients.
        if (args.some((argument) => typeof Object(argument).next === 'function')) continue
        const now = await current.attempt(path, args)
        if (now.error === undefined) continue
        const before = await earlier.attempt(path, args)
        comparedCount++
        let wasRight = false
        for (const meant of before.error === undefined ? meanings : [])
          wasRight ||= isDeepStrictEqual(shown(before), shown(await earlier.attempt(path, meant)))
        const isByChance = [...RIGHT_BY_CHANCE, LATER_OPTIONS[commit]].some((rule) =>
          rule?.test(`${path}: ${title}`),
        )
        if (wasRight && !isByChance) faults.push(`${path}: ${title}: ${now.result}`)
      }
    }
    expect(faults.join('\n')).toBe('')
    expect(comparedCount).toBeGreaterThan(500)
  },
)
