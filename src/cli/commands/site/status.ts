/**
 * `ringcache site status`: asks every site for the state of its incoming links, and checks that all sites have the same
 * list of members.
 */

import { isSameList, type Site } from '../../../admin/sites/site.ts'
import { durationText } from '../../../kernel/text/figures.ts'
import type { SiteLink } from '../../../observability/cluster/site-links.ts'
import { isJoining } from '../../../topology/sites.ts'
import { EMPTYING_CAUSES, LAGGING_MS, type SiteEmptying } from '../../../wire/services/site-status.ts'
import { listed } from '../../arguments/listed.ts'
import type { Command } from '../../command.ts'
import { ClusterCommand } from '../../connection/connection.ts'
import { EXIT } from '../../exit-codes.ts'
import { print, silenceText } from '../../terminal/output.ts'
import { table } from '../../terminal/table.ts'
import { type Home, homeOf, type RegionOptions, withAnsweringSites } from './other-sites.ts'

interface Link extends Omit<SiteLink, 'site'> {
  readonly from: string
  readonly to: string
}

interface Emptied extends SiteEmptying {
  readonly site: string
}

interface Findings {
  readonly links: readonly Link[]
  readonly emptied: readonly Emptied[]
  readonly problems: readonly string[]
}

export function statusCommand(): Command {
  return new ClusterCommand('status')
    .description(
      'Show the sites, the lag, gaps and conflicts of each link, and why partitions were emptied. The exit code is 4 if a site does not answer, lags, or has another list of sites.',
    )
    .option('-r, --region <name,...>', 'regions (default: all that have `sites`)', listed)
    .clientAction(async (admin, options: RegionOptions) => {
      const home = await homeOf(admin, options)
      const { name = '', regions } = home
      const findings = await withAnsweringSites(
        home.members.filter((one) => one.name !== name),
        options,
        async (sites, silent) => {
          const found = await Promise.all([{ name, admin }, ...sites].map((site) => examine(site, home)))
          const absent = silent.map(({ site, reason }) => `${site} cannot be asked: ${reason}`)
          return {
            links: found.flatMap((one) => one.links).sort((a, b) => a.region.localeCompare(b.region)),
            emptied: found.flatMap((one) => one.emptied),
            problems: [...absent, ...found.flatMap((one) => one.problems)],
          }
        },
        () => true,
      )
      print(options, { site: name, regions, ...findings }, () => statusText(home, findings))
      if (findings.problems.length > 0) process.exitCode = EXIT.unsafe
    })
}

async function examine(site: Pick<Site, 'name' | 'admin'>, home: Home): Promise<Findings> {
  const { name: to, admin } = site
  const [cluster, status, emptyings] = await Promise.all([
    admin.sites.list(),
    admin.sites.status(),
    admin.sites.emptied(),
  ])
  const problems = new Set(status.missing.map((node) => `${to}: ${silenceText(node)}`))
  const links: Link[] = []
  for (const { name: region, sites } of home.regions) {
    const member = sites.members.find(({ name }) => name === to)
    if (member === undefined) continue
    const theirs = cluster.regions.find(({ name }) => name === region)?.sites
    const add = `run \`ringcache site add ${to}\` in ${home.name}`
    if (member.clusterId !== cluster.clusterId) problems.add(`${to} is a new cluster: ${add}`)
    else if (theirs && theirs.site !== '' && theirs.version > sites.version && !isSameList(theirs, sites))
      problems.add(
        `${to} has a later list of the sites of ${region}: run \`ringcache site add ${home.name}\` in ${to}`,
      )
    else if (!theirs || !isSameList(theirs, sites))
      problems.add(`${to} has another list of the sites of ${region}: ${add}`)
    else if (isJoining(theirs)) problems.add(`the addition of ${to} to ${region} was interrupted: ${add}`)
    else
      for (const { site: from, ...link } of status.filter((one) => one.region === region)) {
        links.push({ from, to, ...link })
        if (link.lagMs > LAGGING_MS)
          problems.add(
            `${to} lags behind ${from}: check the network, and that a synchronizer runs in ${from}`,
          )
      }
  }
  const emptied = emptyings
    .filter(({ region }) => home.regions.some(({ name }) => name === region))
    .map((one) => ({ site: to, ...one }))
  return { links, emptied, problems: [...problems] }
}

function statusText({ name, regions }: Home, { links, emptied, problems }: Findings): string {
  if (!regions.some(({ sites }) => sites.members.length > 1))
    return 'no region is linked with another site: see `ringcache site add --help`'
  const regionRows = regions.map(({ name: region, sites }) => [
    region,
    sites.mode,
    sites.source || 'all',
    sites.members.map((one) => one.name).join(',') || 'none',
    sites.onGap,
  ])
  const linkRows = links.map(({ region, from, to, lagMs, imported, gaps, conflicts, dropped }) => [
    ...[region, from, to, durationText(lagMs)],
    ...[imported, gaps, conflicts, dropped],
  ])
  return [
    `this site: ${name}`,
    table(['REGION', 'MODE', 'SOURCE', 'SITES', { title: 'ON GAP', usual: 'clear' }], regionRows),
    links.length > 0 &&
      table(['REGION', 'FROM', 'TO', 'LAG', 'CHANGES', 'GAPS', 'CONFLICTS', 'DROPPED'], linkRows),
    emptied.length > 0 &&
      table(
        ['REGION', 'SITE', 'EMPTIED PARTITIONS', 'CAUSE'],
        emptied.map(({ region, site, partitions, cause }) => [
          ...[region, site, partitions],
          // Print an unknown cause as it is, because a site that runs a later release may report new causes.
          cause in EMPTYING_CAUSES ? `${cause}: ${EMPTYING_CAUSES[cause]}` : cause,
        ]),
      ),
    problems.join('\n'),
  ]
    .filter(Boolean)
    .join('\n\n')
}
