/** `ringcache site warm`: copies this site's entries to other sites, and shows the progress. */

import { invalidArgument } from '../../../kernel/errors.ts'
import { Copies } from '../../../sites/copies.ts'
import { direct } from '../../../sites/index.ts'
import { isSender } from '../../../topology/sites.ts'
import type { RegionRecord } from '../../../topology/topology.ts'
import { Warmer, type WarmProgress } from '../../../warming/index.ts'
import { listed } from '../../arguments/listed.ts'
import { wholeNumber } from '../../arguments/whole-number.ts'
import type { Command } from '../../command.ts'
import { type CacheAccess, withCache } from '../../connection/cache-access.ts'
import { ClusterCommand } from '../../connection/connection.ts'
import { EXIT } from '../../exit-codes.ts'
import { durationText, print, report } from '../../terminal/output.ts'
import { progressReporter } from '../../terminal/progress.ts'
import { table } from '../../terminal/table.ts'
import { directSites, type RegionOptions } from './other-sites.ts'

interface WarmOptions extends RegionOptions {
  readonly keys?: string
  readonly rate?: number
}

const CALL_MS = 5000

export function warmCommand(): Command {
  return new ClusterCommand('warm')
    .description(
      'Fill other sites with the entries of this one. They replace no newer value and undo no delete. A synchronizer must run in this site. The exit code is 4 if a site has dropped entries.',
    )
    .example('us', "us jp --region sessions --keys 'cart:*' --rate 5000")
    .argument('<site...>', 'the sites to fill')
    .option('-r, --region <name,...>', 'regions (default: all whose values this site sends there)', listed)
    .option('--keys <pattern>', 'only the keys that match (default: all)')
    .option('--rate <entries>', 'most entries per second (default: no limit)', wholeNumber)
    .action((sites: string[], options: WarmOptions) =>
      withCache(options, 'default', CALL_MS, (access) => warm(access, sites, options)),
    )
}

async function warm(
  { client, topology }: CacheAccess,
  names: readonly string[],
  options: WarmOptions,
): Promise<void> {
  const { keys = '*', rate } = options
  const all = topology().regions
  const able = all.filter((region) => sendsValues(region, names)).map(({ name }) => name)
  const wrong = options.region?.find((name) => !able.includes(name))
  if (able.length === 0 || wrong !== undefined)
    throw invalidArgument(
      `this site sends no values of ${wrong ?? 'any region'} to ${names.join(', ')}: see \`ringcache site status\`, and run the command in a site that has the entries`,
    )
  const regions = []
  for (const { name: region, sites } of all.filter(({ name }) => (options.region ?? able).includes(name))) {
    const peers = sites?.members.filter(({ name }) => names.includes(name)) ?? []
    const cache = client.region(region)
    const synchronizer = new Copies(cache, direct(await directSites(peers, options, CALL_MS)))
    const onProgress = reporterOf(region, synchronizer, options)
    const { stored, failed, skipped } = await new Warmer(cache)
      .warmAcrossRegions(names, {
        keys,
        synchronizer,
        onProgress,
        ...(rate !== undefined && { rate }),
      })
      .finally(() => synchronizer.close())
    regions.push({ region, arrived: stored, dropped: failed, skipped })
  }
  const rows = regions.map(({ region, arrived, dropped, skipped }) => [region, arrived, dropped, skipped])
  print(options, { sites: names, regions }, () => table(['REGION', 'ARRIVED', 'DROPPED', 'SKIPPED'], rows))
  if (regions.every(({ dropped }) => dropped === 0)) return
  report(
    'some entries were dropped: check the size of the region and the free memory there, and run the command again',
  )
  process.exitCode = EXIT.unsafe
}

/**
 * Returns a callback that shows the progress of copying a region. If no key was processed since the last report, the
 * callback also looks up what is blocking the copy.
 */
function reporterOf(region: string, copies: Copies, options: WarmOptions): (progress: WarmProgress) => void {
  const show = progressReporter(options, (progress: WarmProgress) => `${region}: ${progressText(progress)}`)
  let doneBefore = 0
  let causes: string[] = []
  return (progress) => {
    const done = progress.stored + progress.failed + progress.skipped
    const isStalled = done === doneBefore && !progress.complete
    doneBefore = done
    if (!isStalled) causes = []
    show(progress, causes)
    if (!isStalled) return
    void copies.obstacle().then((cause) => {
      causes = cause === undefined ? [] : [cause]
    })
  }
}

function sendsValues({ sites }: RegionRecord, names: readonly string[]): boolean {
  return (
    sites?.mode === 'copy' &&
    isSender(sites, sites.site) &&
    names.every((name) => name !== sites.site && sites.members.some((member) => member.name === name))
  )
}

function progressText({ stored, failed, skipped, total, remainingMs }: WarmProgress): string {
  if (total === undefined) return 'counting the keys'
  const left = remainingMs === undefined ? '' : `, ${durationText(remainingMs)} left`
  return `${stored + failed + skipped} of ${total} keys${left}`
}
