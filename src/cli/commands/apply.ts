/** `ringcache cluster apply`: applies the access rules and regions in the configuration file to a running cluster. */

import { isDeepStrictEqual } from 'node:util'
import { type Applied, type LiveSettings, planOf, type Step } from '../../config/apply-plan.ts'
import { loadEarlierConfig } from '../../config/earlier-config.ts'
import { isSameAccess } from '../../config/grants.ts'
import { loadClusterConfig } from '../../config/load.ts'
import { toCacheError } from '../../kernel/errors.ts'
import type { AdminApi } from '../../wire/services/admin.ts'
import type { Command } from '../command.ts'
import { ClusterCommand, type SharedOptions, withCluster } from '../connection/connection.ts'
import { print, report } from '../terminal/output.ts'
import { shownText } from '../terminal/shown-text.ts'

interface ApplyOptions extends SharedOptions {
  readonly since?: string
  readonly recorded?: boolean
  readonly dryRun?: boolean
}

export function applyCommand(): Command {
  return new ClusterCommand('apply')
    .description(
      'Give the cluster the access rules and regions of the configuration file. The command also creates missing groups. It drops no region, and a file without rules leaves those of the cluster as they are.',
    )
    .example('--dry-run', '--since cluster.yaml.old')
    .option('--since <file>', 'apply only the edits since this earlier version of the file')
    .option(
      '--recorded',
      'also compare the rules with those that the cluster has recorded as applied, if any, and record the new ones',
    )
    .option('--dry-run', 'show what would change without changing it')
    .action(apply)
}

async function apply(options: ApplyOptions): Promise<void> {
  const { since, dryRun = false } = options
  const wanted = await loadClusterConfig(options.config)
  const earlier = since === undefined ? undefined : await loadEarlierConfig(since, wanted)
  const show = (steps: readonly Step[]): void =>
    print(options, { steps, dryRun }, () =>
      steps.length === 0
        ? 'there is nothing to apply'
        : [...steps.map(stepText), dryRun ? 'nothing was changed' : 'applied'].join('\n'),
    )
  // Do not contact the cluster if the file's rules, regions and groups are unchanged. This command may run as part of
  // an upgrade, and must not block an upgrade that is meant to repair an unreachable cluster.
  const isAsEarlier = earlier !== undefined && isUnedited(wanted, earlier)
  if (isAsEarlier && options.recorded !== true) return show([])
  await withCluster(options, async (api) => {
    const used = await usedBy(api)
    const recorded = options.recorded === true && wanted.access.length > 0 ? await record(api, []) : undefined
    const steps = planOf(wanted, { ...used, recorded: recorded ?? [] }, earlier).filter(
      (step) => 'rule' in step || !isAsEarlier,
    )
    if (dryRun) return show(steps)
    let { rules } = used
    // Both versions are recorded first, so that a run which ends midway can be finished or undone.
    const before = recorded?.length === 0 ? [earlier?.access ?? rules] : recorded
    if (before !== undefined && steps.length > 0)
      await record(api, [...before.filter((version) => !isSameAccess(wanted.access, version)), wanted.access])
    for (const step of steps) rules = (await perform(api, step)) ?? rules
    if (before !== undefined) await record(api, [wanted.access])
    else if (earlier === undefined && wanted.access.length > 0) await recordIfAllowed(api, wanted.access)
    show(steps)
    if (!isSameAccess(wanted.access, rules))
      report('the cluster has other access rules than the file: see `ringcache access list`')
    for (const { name } of used.regions)
      if (wanted.regions.every((region) => region.name !== name))
        report(`the region ${name} is not in the file, and stays until you run \`ringcache region drop\``)
  })
}

function isUnedited(wanted: Applied, earlier: Applied): boolean {
  const parts = ({ access, regions, groups }: Applied) => [access, regions, groups.map(({ name }) => name)]
  return isDeepStrictEqual(parts(wanted), parts(earlier))
}

/** Records these versions, unless there are none. @returns the record */
async function record(
  api: AdminApi,
  versions: readonly LiveSettings['rules'][],
): Promise<LiveSettings['recorded']> {
  const reply = await api.recordAppliedRules({ versions: versions.map((rules) => ({ rules })) })
  return reply.versions.map(({ rules }) => rules)
}

/**
 * Records the rules of a file that was applied as a whole. A later run with `--recorded` would otherwise take them for
 * new edits, and undo the commands that have changed them since.
 */
async function recordIfAllowed(api: AdminApi, rules: LiveSettings['rules']): Promise<void> {
  try {
    await record(api, [rules])
  } catch (error) {
    // A caller who may only read has found nothing to apply, which is a success.
    if (toCacheError(error).code !== 'PERMISSION_DENIED') throw error
  }
}

async function usedBy(api: AdminApi): Promise<LiveSettings> {
  return { ...(await api.listAccess({})), ...(await api.listRegions({})), ...(await api.listGroups({})) }
}

/** @returns the access rules, if the step changed them */
async function perform(api: AdminApi, step: Step): Promise<LiveSettings['rules'] | undefined> {
  switch (step.kind) {
    case 'allow':
    case 'deny': {
      const action = step.kind === 'allow' ? 'ALLOW' : 'DENY'
      return (await api.changeAccess({ action, rule: step.rule, open: false })).rules
    }
    case 'create group': {
      const { name, replicationFactor: factor, partitionCount: partitions, nodes = [] } = step.group
      return void (await api.createGroup({ name, factor, partitions, nodes }))
    }
    case 'create region':
      return void (await api.createRegion(step))
    case 'alter region':
      return void (await api.alterRegion(step))
  }
}

function stepText(step: Step): string {
  if ('rule' in step) {
    const { roles, permissions, pattern, regions, channels } = step.rule
    const places = Object.entries({ keys: pattern, regions: regions.join(), channels: channels.join() })
    const named = places.flatMap(([what, names]) => (names === '' ? [] : [`${what} ${shownText(names)}`]))
    return [`${step.kind} ${shownText(roles.join())} to ${permissions.join()}`, ...named].join(', ')
  }
  if (step.kind === 'create group') return `create group ${step.group.name}`
  const changed = step.kind === 'alter region' ? `: ${Object.keys(step.settings).join(', ')}` : ''
  return `${step.kind} ${step.name}${changed}`
}
