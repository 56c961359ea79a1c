/**
 * Implements `cache.invalidate(strategy, ...args)`. The strategy decides which entries to delete. It is 'cascade',
 * 'pattern', 'tag', or a function that the application has registered.
 */

import { invalidArgument } from '../../kernel/errors.ts'
import { escapeGlob } from '../../kernel/glob/escape-glob.ts'
import { checkType, shown } from '../../kernel/option-checks.ts'
import type { RegionCalls } from '../calls/region-calls.ts'
import { sendWrite } from '../calls/write-call.ts'
import { DeleteMutation } from '../operations/delete.ts'
import { evictMany } from '../operations/many-keys.ts'
import { clearAtOtherSites } from '../operations/whole-region.ts'
import type { CallOptions } from '../options/client-options.ts'
import { removeOrRepeat, repeatIfFailed } from '../removals/failed-removals.ts'
import type { Removal } from '../removals/removal.ts'
import { sendsToOtherSites } from '../sites/site-call.ts'
import { invalidateTags } from '../tags/tag-invalidation.ts'
import { invalidateAfterWrites } from './earlier-writes.ts'
import { literalStart } from './literal-start.ts'
import { encodePattern } from './scan.ts'
import { allAnswers } from './search.ts'
import { keysToDelete } from './thorough-scan.ts'

/**
 * A function that the application registers under a name with `registerInvalidationStrategy`. `invalidate(name,
 * ...args)` calls the function with `args`.
 */
export type InvalidationStrategy = (...args: readonly never[]) => unknown

/** Deletes the entry of `key`, and all entries whose keys begin with `key:`. */
async function cascade(calls: RegionCalls, [key]: readonly unknown[]): Promise<void> {
  const name = requireNonEmpty(key, "the key: invalidate('cascade', 'user:1')")
  const deletion = repeatIfFailed(calls, new DeleteMutation(undefined, calls.defaults), undefined)
  await allAnswers<unknown>([
    sendWrite(calls, 'delete', name, deletion, undefined),
    byPattern(calls, [`${escapeGlob(name)}:*`]),
  ])
}

async function byPattern(calls: RegionCalls, [pattern]: readonly unknown[]): Promise<void> {
  const glob = requireNonEmpty(pattern, "the pattern: invalidate('pattern', 'user:*')")
  const { prefix, isWhole } = literalStart(glob)
  const removal: Removal = isWhole
    ? { kind: 'key', name: prefix, staleMs: 0 }
    : { kind: 'pattern', name: glob, staleMs: 0 }
  await removeOrRepeat(calls, 'invalidate', [removal], undefined, () =>
    deleteMatching(calls, glob, undefined),
  )
}

/**
 * Deletes the keys that match the pattern. That includes stale entries and keys that are being loaded, so that a
 * running load cannot store an outdated value (R49).
 * @returns how many entries were deleted
 */
export async function deleteMatching(
  calls: RegionCalls,
  glob: string,
  options: CallOptions | undefined,
): Promise<number> {
  let deletedCount = 0
  if (sendsToOtherSites(calls)) {
    // A scan misses keys that only other sites (linked clusters) hold. So those sites remove every key that begins with
    // the literal start of the pattern (X1).
    const { prefix, isWhole } = literalStart(glob)
    if (isWhole) deletedCount = await evictMany(calls, [prefix], options)
    else await clearAtOtherSites(calls, prefix, options)
  }
  const pattern = encodePattern(calls.region.prefix, glob)
  const overtakenCount = await invalidateAfterWrites(calls, { pattern }, options, async () => {
    deletedCount += await evictMany(calls, keysToDelete(calls, glob), options)
    return undefined
  })
  return deletedCount + overtakenCount
}

async function byTag(calls: RegionCalls, tags: readonly unknown[]): Promise<void> {
  const list = tags.flat().map((tag) => requireNonEmpty(tag, "tags: invalidate('tag', 'users')"))
  await invalidateTags(calls, list, undefined)
}

const BUILT_IN_STRATEGIES = new Map([
  ['cascade', cascade],
  ['pattern', byPattern],
  ['tag', byTag],
])

/** The strategies of the application, by name. */
function customStrategies(): Map<string, InvalidationStrategy> {
  return new Map()
}

export function invalidate(calls: RegionCalls, strategy: string, args: readonly unknown[]): Promise<void> {
  const strategies = calls.core.features.get(customStrategies)
  const customStrategy = strategies.get(strategy)
  // Unlike `enterSteps`, `enter` passes on the errors of the application's strategy unchanged.
  if (customStrategy !== undefined)
    return calls.enter(
      'invalidate',
      undefined,
      undefined,
      async () => void (await customStrategy(...(args as readonly never[]))),
    )
  return calls.enterSteps('invalidate', undefined, undefined, async () => {
    const builtIn = BUILT_IN_STRATEGIES.get(strategy)
    if (builtIn === undefined) {
      const names = [...BUILT_IN_STRATEGIES.keys(), ...strategies.keys()].join(', ')
      throw invalidArgument(`there is no strategy ${shown(strategy)}; there are: ${names}`)
    }
    if (builtIn !== byTag && args[1] !== undefined)
      throw invalidArgument(
        `invalidate('${strategy}', target) takes one target and no options: call it once for each target`,
      )
    await builtIn(calls, args)
  })
}

/** @throws CacheError INVALID_ARGUMENT */
export function registerStrategy({ core }: RegionCalls, name: string, strategy: InvalidationStrategy): void {
  checkType(name, 'the name of an invalidation strategy', 'string')
  if (typeof strategy !== 'function') throw invalidArgument('an invalidation strategy must be a function')
  if (BUILT_IN_STRATEGIES.has(name))
    throw invalidArgument(`the strategy ${name} is built in: choose another name`)
  core.features.get(customStrategies).set(name, strategy)
}

function requireNonEmpty(argument: unknown, usage: string): string {
  if (typeof argument === 'string' && argument !== '') return argument
  throw invalidArgument(`invalidate needs ${usage}`)
}
