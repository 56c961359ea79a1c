/** Shared code of the commands that work in one region: `key`, `tag`, `lock` and `message`. */

import { invalidArgument } from '../../../kernel/errors.ts'
import { type CacheAccess, withCache } from '../../connection/cache-access.ts'
import { ClusterCommand, type SharedOptions } from '../../connection/connection.ts'
import { EXIT } from '../../exit-codes.ts'
import { durationText, report } from '../../terminal/output.ts'
import { shownText } from '../../terminal/shown-text.ts'

/** The longest timeout that the cache client accepts. */
const TIMEOUT_MAX_MS = 30_000

export const PATTERN_HELP = "glob pattern, such as 'user:*'; supports *, ?, [abc] and \\"

export interface KeyOptions extends SharedOptions {
  readonly region: string
}

export class RegionCommand extends ClusterCommand {
  constructor(name: string) {
    super(name)
    this.option('-r, --region <name>', 'region to use', 'default')
  }

  /**
   * Sets the command's handler. `run` is called with a cache client for the selected region, the parsed options, and
   * the command's arguments.
   */
  cacheAction<Options extends KeyOptions, Args extends unknown[]>(
    run: (access: CacheAccess, options: Options, ...args: Args) => Promise<void>,
  ): this {
    return this.action(() =>
      withRegion(this.opts(), (access) => run(access, this.opts(), ...(this.processedArgs as Args))),
    )
  }
}

export function withRegion(options: KeyOptions, run: (access: CacheAccess) => Promise<void>): Promise<void> {
  return withCache(options, options.region, timeoutOf(options), run)
}

export function timeoutOf({ timeout }: SharedOptions): number {
  if (timeout > TIMEOUT_MAX_MS) throw invalidArgument('--timeout must be at most 30s for this command')
  return timeout
}

/** Reports that an entry which the command needs does not exist, and sets a failing exit code. */
export function reportMissing(key: string, region: string): void {
  report(`there is no entry ${shownText(key)} in the region ${region}`)
  process.exitCode = EXIT.failed
}

/** @param ttlMs the remaining time to live, or undefined if the entry does not expire */
export function expiryText(ttlMs: number | undefined): string {
  return ttlMs === undefined ? 'does not expire' : `expires in ${durationText(ttlMs)}`
}
