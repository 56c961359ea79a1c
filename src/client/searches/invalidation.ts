/** `invalidate`: deletes what a named strategy chooses. */

import { CacheError } from '../../kernel/errors.ts'

/** Receives the arguments that follow the strategy's name. */
export type InvalidationStrategy = (...args: readonly never[]) => unknown

/** What strategies need of a region. */
export interface InvalidatedRegion {
  delete(key: string): Promise<boolean>
  mdelete(keys: AsyncIterable<string>): Promise<number>
  /** Includes stale entries, and keys that are being loaded: a delete ends their loads (R49). */
  scan(pattern: string): AsyncIterable<string>
  invalidateTags(tags: readonly string[]): Promise<void>
}

/** Deletes an entry and all whose key begins with its key and a colon. */
async function cascade(region: InvalidatedRegion, [key]: readonly unknown[]): Promise<void> {
  const name = text(key, "the key: invalidate('cascade', 'user:1')")
  const below = region.scan(`${name.replaceAll(/[*?[\]\\]/g, '\\$&')}:*`)
  await Promise.all([region.delete(name), region.mdelete(below)])
}

async function byPattern(region: InvalidatedRegion, [pattern]: readonly unknown[]): Promise<void> {
  await region.mdelete(region.scan(text(pattern, "the pattern: invalidate('pattern', 'user:*')")))
}

async function byTag(region: InvalidatedRegion, tags: readonly unknown[]): Promise<void> {
  await region.invalidateTags(tags.flat().map((tag) => text(tag, "tags: invalidate('tag', 'users')")))
}

const BUILT_IN: Readonly<
  Record<string, (region: InvalidatedRegion, args: readonly unknown[]) => Promise<void>>
> = {
  cascade,
  pattern: byPattern,
  tag: byTag,
}

/** @param own strategies of the application, by name */
export async function invalidate(
  region: InvalidatedRegion,
  own: ReadonlyMap<string, InvalidationStrategy>,
  strategy: string,
  args: readonly unknown[],
): Promise<void> {
  const builtIn = Object.hasOwn(BUILT_IN, strategy) ? BUILT_IN[strategy] : undefined
  const named = own.get(strategy)
  if (builtIn !== undefined) {
    await builtIn(region, args)
  } else if (named !== undefined) {
    await named(...(args as readonly never[]))
  } else {
    const names = [...Object.keys(BUILT_IN), ...own.keys()].join(', ')
    throw new CacheError(
      'INVALID_ARGUMENT',
      `there is no strategy ${JSON.stringify(strategy)}; there are: ${names}`,
    )
  }
}

/** @throws CacheError INVALID_ARGUMENT */
export function registerStrategy(
  own: Map<string, InvalidationStrategy>,
  name: string,
  strategy: InvalidationStrategy,
): void {
  if (typeof strategy !== 'function')
    throw new CacheError('INVALID_ARGUMENT', 'an invalidation strategy is a function')
  if (Object.hasOwn(BUILT_IN, name))
    throw new CacheError('INVALID_ARGUMENT', `the strategy ${name} is built in: choose another name`)
  own.set(name, strategy)
}

function text(given: unknown, what: string): string {
  if (typeof given === 'string' && given !== '') return given
  throw new CacheError('INVALID_ARGUMENT', `invalidate needs ${what}`)
}
