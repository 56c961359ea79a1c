/** `ringcache site`: links regions with other clusters, and runs their synchronizer. */

import { Option } from 'commander'
import type { Admin } from '../../../admin/admin.ts'
import { type AddSiteOptions, addSite } from '../../../admin/sites/add-site.ts'
import { promoteSite, removeSite } from '../../../admin/sites/remove-site.ts'
import type { Site, SiteOptions, SiteOutcome } from '../../../admin/sites/site.ts'
import { invalidArgument } from '../../../kernel/errors.ts'
import { GAP_POLICIES, SITE_MODES } from '../../../topology/sites.ts'
import { listed } from '../../arguments/listed.ts'
import { Command } from '../../command.ts'
import { ClusterCommand } from '../../connection/connection.ts'
import { confirm } from '../../terminal/confirmation.ts'
import { print, report } from '../../terminal/output.ts'
import { withProgress } from '../../terminal/progress.ts'
import { table } from '../../terminal/table.ts'
import { homeOf, type RegionOptions, siteOf, withAnsweringSites, withSites } from './other-sites.ts'
import { statusCommand } from './status.ts'
import { syncCommand } from './sync.ts'
import { warmCommand } from './warm.ts'

interface ChangeOptions extends RegionOptions, Pick<AddSiteOptions, 'mode' | 'source' | 'onGap' | 'keep'> {
  readonly as?: string
  readonly dryRun?: boolean
  readonly yes?: boolean
}

/**
 * The maximum number of node addresses that are recorded for a site. Clients discover the other nodes through any one
 * address.
 */
const ADDRESSES_MAX = 5

export function siteCommand(): Command {
  return new Command('site')
    .description(
      'Link regions with clusters in other sites. The common options name this site. For another site, such as us, the variables RINGCACHE_SITE_US_TOKEN, _TOKEN_FILE, _CA, _CERT and _KEY replace the usual ones.',
    )
    .addCommand(addCommand())
    .addCommand(removeCommand())
    .addCommand(promoteCommand())
    .addCommand(statusCommand())
    .addCommand(syncCommand())
    .addCommand(warmCommand())
}

function addCommand(): Command {
  return changeCommand('add')
    .description(
      'Add a site, or add a rebuilt one again. Its regions are created or emptied. All sites must answer. The command first shows what it will empty and asks. Run it again if it was interrupted.',
    )
    .example('us us1:7401,us2:7401 --as eu --region sessions', 'us --yes')
    .argument('[nodes]', 'host:port of some of its nodes, with commas (default: as recorded)')
    .option('--as <name>', 'name of this site, if it has none yet (default: the name of the cluster)')
    .addOption(new Option('--mode <mode>', 'send values, or only deletes').choices(SITE_MODES))
    .option('--source <site>', 'the only site that sends, or all')
    .addOption(
      new Option('--on-gap <action>', 'what to do with a partition that missed changes').choices(
        GAP_POLICIES,
      ),
    )
    .option('--keep', 'if it replaces a site of its name, do not empty the others')
    .clientAction(async (admin, options: ChangeOptions, name: string, nodes: string | undefined) => {
      const home = await homeOf(admin, options)
      const own = home.name ?? options.as ?? home.clusterName
      if (options.as !== undefined && options.as !== own)
        throw invalidArgument(`this site has the name ${own} already: leave out --as`)
      if (own === name)
        throw invalidArgument(
          home.name === undefined
            ? `this cluster has the name ${name}, too: give this site another one with --as`
            : `this is the site ${name}: run the command in a site that keeps its entries`,
        )
      if (options.region === undefined && home.regions.length === 0)
        throw invalidArgument('no region has `sites` yet: name the regions to link with --region')
      const recorded = (site: string) => home.members.find((one) => one.name === site)?.address || undefined
      const address = nodes === undefined ? recorded(name) : listed(nodes, []).join()
      if (address === undefined)
        throw invalidArgument(`give the address of ${name}, such as \`ringcache site add ${name} host:7401\``)
      const here = siteOf(own, admin, options, recorded(own) ?? (await advertised(admin)))
      const others = home.members.filter((one) => one.name !== own && one.name !== name)
      const { mode, onGap, keep } = options
      const source = options.source === 'all' ? '' : options.source
      await withSites([{ name, address }, ...others], options, async (sites) => {
        const [newcomer, ...rest] = sites as [Site, ...Site[]]
        const outcome = await change(options, [here, ...sites], (common) =>
          addSite(newcomer, [here, ...rest], { ...common, mode, source, onGap, keep }),
        )
        const next = 'Changes travel while a synchronizer runs in each site: see `ringcache site sync`'
        await show(options, [here, ...sites], outcome, `${name} is a site of`, next)
      })
    })
}

function removeCommand(): Command {
  return changeCommand('remove')
    .description(
      'Remove a site, which need not answer. Sites that got changes from it are emptied, because they may lack its last deletes. The command first shows what it will empty and asks.',
    )
    .example('us', 'us --keep --yes')
    .option('--keep', 'empty no site, and accept old values until they expire')
    .clientAction((admin, options: ChangeOptions, name: string) =>
      withMembers(admin, options, name, async (sites) => {
        const outcome = await change(options, sites, (common) =>
          removeSite(name, sites, { ...common, keep: options.keep }),
        )
        const silent = sites.some((site) => site.name === name) ? outcome.missing : [name, ...outcome.missing]
        const next = silent.map((site) => `If ${site} returns with its data, run this command there, too`)
        await show(options, sites, outcome, `${name} is no longer a site of`, ...next)
      }),
    )
}

function promoteCommand(): Command {
  return changeCommand('promote')
    .description(
      'Make a site the source of active-passive regions. The old source need not answer. The other sites are emptied. The command first shows what it will empty and asks.',
    )
    .example('us')
    .clientAction((admin, options: ChangeOptions, name: string) =>
      withMembers(admin, options, undefined, async (sites) => {
        const outcome = await change(options, sites, (common) => promoteSite(name, sites, common))
        const next = outcome.missing.map(
          (site) => `When ${site} answers again, run \`ringcache site add ${site}\` in ${name}`,
        )
        await show(options, sites, outcome, `${name} is the source of`, ...next)
      }),
    )
}

function changeCommand(name: string): ClusterCommand {
  return new ClusterCommand(name)
    .argument('<site>', 'name of the site')
    .option('-r, --region <name,...>', 'regions (default: all that have `sites`)', listed)
    .option('--dry-run', 'show what would be emptied, and change nothing')
    .option('--yes', 'do not ask for confirmation')
}

async function advertised(admin: Admin): Promise<string> {
  const nodes = await admin.getNodes()
  return nodes
    .slice(0, ADDRESSES_MAX)
    .map(({ address }) => address)
    .join()
}

/** Calls `run` with this site and all other reachable member sites. */
async function withMembers(
  admin: Admin,
  options: ChangeOptions,
  leaving: string | undefined,
  run: (sites: readonly Site[]) => Promise<void>,
): Promise<void> {
  const { name, members } = await homeOf(admin, options)
  if (name === undefined) throw invalidArgument('this cluster is no site: `ringcache site add` links it')
  await withAnsweringSites(
    members.filter((one) => one.name !== name),
    options,
    (sites, silent) => {
      for (const { site, reason } of silent) report(`going on without ${site}: ${reason}`)
      return run([siteOf(name, admin, options), ...sites])
    },
    (site) => site === leaving,
  )
}

/** Runs a procedure that changes the sites, and asks for confirmation before any region is emptied. */
function change(
  options: ChangeOptions,
  sites: readonly Site[],
  run: (common: SiteOptions) => Promise<SiteOutcome>,
): Promise<SiteOutcome> {
  let isAsking = false
  const ask = async (outcome: SiteOutcome): Promise<void> => {
    if (outcome.emptied.length === 0) return
    isAsking = true
    report(await emptiedTable(outcome, sites))
    const all = (of: 'region' | 'site'): string =>
      [...new Set(outcome.emptied.map((one) => one[of]))].join(', ')
    await confirm(`delete all entries of ${all('region')} in ${all('site')}`, options.yes === true)
    isAsking = false
  }
  const line = (): string =>
    isAsking ? '' : `waiting for the nodes of ${sites.map(({ name }) => name).join(', ')}`
  return withProgress(options, line, () =>
    run({ regions: options.region, dryRun: options.dryRun, confirm: ask }),
  )
}

async function emptiedTable({ emptied }: SiteOutcome, sites: readonly Site[]): Promise<string> {
  const concerned = sites.filter(({ name }) => emptied.some(({ site }) => site === name))
  const usage = new Map(
    await Promise.all(concerned.map(async ({ name, admin }) => [name, await admin.regions.list()] as const)),
  )
  return table(
    ['TO EMPTY', 'SITE', 'ENTRIES', 'BECAUSE'],
    emptied.map(({ region, site, reason }) => {
      const entries = usage.get(site)?.find(({ name }) => name === region)?.entries
      return [region, site, entries ?? '?', reason]
    }),
  )
}

/**
 * Prints the outcome of a change.
 * @param result the start of the success message, to which the names of the regions are appended
 */
async function show(
  options: ChangeOptions,
  sites: readonly Site[],
  outcome: SiteOutcome,
  result: string,
  ...next: string[]
): Promise<void> {
  const { dryRun = false } = options
  const { regions, emptied } = outcome
  let text = [`${result} ${regions.join(', ')}`, ...next].join('\n')
  if (regions.length === 0) text = 'nothing to do: the sites have this already'
  else if (dryRun)
    text = `${emptied.length === 0 ? 'nothing would be emptied' : await emptiedTable(outcome, sites)}\nnothing was changed`
  print(options, { ...outcome, dryRun }, () => text)
}
