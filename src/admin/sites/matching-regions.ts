/**
 * Makes a region the same in several sites. The partition of a key follows from the key, the number of the region and the
 * count of partitions, so the last two must match. Nodes, copies and the secret hash key of a cluster may differ.
 */

import { invalidArgument } from '../../kernel/errors.ts'
import { REGION_SETTINGS, SETTINGS, settingsIn } from '../../topology/region-settings.ts'
import { inSite, type SiteRegion } from './site.ts'

/** Whether the region has this number or can get it. Numbers are never reused. */
export function fitsNumber({ found, site }: SiteRegion, regionId: number): boolean {
  return found?.regionId === regionId || site.cluster.nextRegionId <= regionId
}

/** @param regionId default: the lowest number that is free in all these sites */
export async function renumber(regions: readonly SiteRegion[], regionId?: number): Promise<void> {
  const free = async ({ site }: SiteRegion) =>
    (await inSite(site, () => site.admin.sites.list())).nextRegionId
  const to = regionId ?? Math.max(...(await Promise.all(regions.map(free))))
  for (const { site, name } of regions) await inSite(site, () => site.admin.sites.renumber(name, to))
}

/**
 * Checks that the regions can follow `model`, and returns the function that creates the missing ones with its settings.
 * @throws CacheError INVALID_ARGUMENT that says how to make them match
 */
export async function planCreation(
  model: SiteRegion,
  regions: readonly SiteRegion[],
  keepsNumber: boolean,
): Promise<() => Promise<void>> {
  const { name } = model
  const partitions = model.found?.partitions
  const settingsAt = ({ site }: SiteRegion) => inSite(site, () => site.admin.regions.get(name))
  for (const one of [model, ...regions])
    if ((await settingsAt(one))?.write !== undefined)
      throw invalidArgument(
        `the region ${name} of ${one.site.name} writes to a database, so it cannot have sites`,
      )
  if (name === 'default' && !keepsNumber)
    throw invalidArgument('the default regions of the sites have different numbers: link another region')
  const given = await settingsAt(model)
  const settings = settingsIn(given ?? {})
  const options = Object.fromEntries(REGION_SETTINGS.map((one) => [SETTINGS[one].option, settings[one]]))
  const steps: (() => Promise<unknown>)[] = []
  for (const { site, found } of regions) {
    if (found?.partitions === partitions) continue
    const groups = await inSite(site, () => site.admin.groups.list())
    const fitting = groups.filter((group) => group.partitions === partitions)
    const group = fitting.find((one) => one.name === given?.group) ?? fitting[0]
    if (found !== undefined || group === undefined) {
      const problem = found ? `${found.partitions} in ${site.name}` : `no group of ${site.name} has as many`
      const remedies = [
        ...(group ? [] : [`run \`ringcache group create ${name} --partitions ${partitions}\``]),
        ...(found ? [`drop the region with \`ringcache region drop ${name} --accept-loss\``] : []),
      ]
      const remedy =
        name === 'default'
          ? `Link another region, or create ${site.name} anew with \`partitions: ${partitions}\``
          : `In ${site.name}, ${remedies.join(' and ')}. Then add the site again`
      throw invalidArgument(
        `the region ${name} has ${partitions} partitions in ${model.site.name}, but ${problem}. Changes travel from partition to partition, so the counts must match. ${remedy}`,
      )
    }
    const copy = { ...options, minInSync: Math.min(settings.minInSync ?? 1, group.factor) }
    steps.push(() => inSite(site, () => site.admin.regions.create(name, { ...copy, group: group.name })))
  }
  return async () => {
    for (const step of steps) await step()
  }
}
