/**
 * Makes a region compatible across several sites. A key's partition depends on the key, the region's id and the number
 * of partitions, so the id and the number of partitions must match in all sites. The clusters may differ in their
 * nodes, their number of copies and their secret hash key.
 *
 * A region gets another id by being replaced with an empty region. Translating ids on the link would keep more entries,
 * but the id determines the partition of a key, and sites exchange the logs of whole partitions.
 */

import { invalidArgument } from '../../kernel/errors.ts'
import { defaultMinInSync, REGION_SETTINGS, SETTINGS, settingsIn } from '../../topology/region-settings.ts'
import { inSite, type SiteRegion } from './site.ts'

/** Returns whether the region already has the id `regionId` or can still get it. A cluster never reuses a region id. */
export function fitsNumber({ found, site }: SiteRegion, regionId: number): boolean {
  return found?.regionId === regionId || site.cluster.nextRegionId <= regionId
}

/**
 * Gives the region the same id in all its sites.
 * @param regionId the new id. The default is the lowest id that is free in all the sites.
 */
export async function renumber(regions: readonly SiteRegion[], regionId?: number): Promise<void> {
  const free = async ({ site }: SiteRegion) =>
    (await inSite(site, () => site.admin.sites.list())).nextRegionId
  const to = regionId ?? Math.max(...(await Promise.all(regions.map(free))))
  for (const { site, name } of regions) await inSite(site, () => site.admin.sites.renumber(name, to))
}

/**
 * Checks that `regions` can be linked with `model`, and returns a function that creates the missing regions with the
 * model's settings.
 * @throws CacheError INVALID_ARGUMENT that says how to make the regions match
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
  const modelGroups = await inSite(model.site, () => model.site.admin.groups.list())
  const modelFactor = modelGroups.find((one) => one.name === given?.group)?.factor ?? 1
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
    // A site with fewer copies than the model must still accept writes while one of its nodes restarts.
    const { minInSync = 1 } = settings
    const fits = minInSync < group.factor || group.factor >= modelFactor
    const copy = { ...options, minInSync: fits ? minInSync : defaultMinInSync(group.factor) }
    steps.push(() => inSite(site, () => site.admin.regions.create(name, { ...copy, group: group.name })))
  }
  return async () => {
    for (const step of steps) await step()
  }
}
