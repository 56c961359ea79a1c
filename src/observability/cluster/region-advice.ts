/**
 * Sums the hit-ratio curves that the nodes have sampled, and describes how much each region would gain from more
 * memory.
 */

import { countText, percentText } from '../../kernel/text/figures.ts'
import type { HitCurveMessage, ListHitCurvesReply, RegionMessage } from '../../wire/services/admin.ts'
import {
  type AdvisedSize,
  CURRENT_SIZE_INDEX,
  type RegionAdvice,
  SIZE_FACTORS,
} from '../../wire/services/admin-curves.ts'

type Region = Pick<RegionMessage, 'name' | 'sizeBytes' | 'maxEntries' | 'policy'>
type Count = 'reads' | 'hits' | 'unseenHits' | 'sampledReads' | 'sampledKeys' | 'bytes'

/**
 * The minimum sample for an estimate. With a smaller sample, noise shifts the hit ratio by several percentage points.
 */
const SAMPLED_READS_MIN = 1000
const SAMPLED_KEYS_MIN = 50
/**
 * More memory is worthwhile if it raises the hit ratio by `GAIN_MIN`, or avoids the fraction `SPARED_MIN` of the
 * misses.
 */
const GAIN_MIN = 0.01
const SPARED_MIN = 0.25
const UNSEEN_SHARE_MAX = 0.03

/** Returns the sizing advice for each region, in the order of `regions`. */
export function regionAdvice(
  regions: readonly Region[],
  replies: readonly ListHitCurvesReply[],
): RegionAdvice[] {
  const byName = new Map(regions.map(({ name }): [string, HitCurveMessage[]] => [name, []]))
  for (const { curves } of replies) for (const curve of curves) byName.get(curve.region)?.push(curve)
  return regions.map((region) => adviceFor(region, byName.get(region.name) ?? []))
}

function adviceFor(region: Region, curves: readonly HitCurveMessage[]): RegionAdvice {
  const reads = Math.round(sumOf(curves, 'reads'))
  const hitRatio = reads === 0 ? null : sumOf(curves, 'hits') / sumOf(curves, 'reads')
  const limit = (['memory', 'budget'] as const).find((one) => curves.some((c) => c.limit === one)) ?? 'none'
  const assumedPolicy = region.policy === 'fifo' ? 'fifo' : 'lru'
  const known = { region: region.name, limit, assumedPolicy, reads, hitRatio } as const
  const lack = whySampleIsTooSmall(curves)
  if (hitRatio === null || lack !== undefined)
    return { ...known, sizes: [], summary: lack ?? 'No recent reads.', notes: [] }
  const isAssumed = region.policy !== assumedPolicy
  const isByBudget = limit !== 'memory' && region.sizeBytes + region.maxEntries > 0
  const sizes = hitRatios(curves, hitRatio, isAssumed).map((ratio, at): AdvisedSize => {
    const factor = SIZE_FACTORS[at] ?? 1
    const bytes = Math.round(factor * (isByBudget ? region.sizeBytes : sumOf(curves, 'bytes')))
    return {
      factor,
      bytes,
      entries: isByBudget ? Math.round(factor * region.maxEntries) : 0,
      hitRatio: ratio,
    }
  })
  const notes = [
    limit === 'memory' && 'The memory of the nodes limits this region: raise memory.limit, or add nodes.',
    isAssumed &&
      `The curve assumes lru. With ${region.policy}, the region has a hit ratio of ${percentText(hitRatio)}.`,
    sumOf(curves, 'unseenHits') > UNSEEN_SHARE_MAX * reads &&
      'Many entries are older than the sample, as after a restart or a takeover. The curve may be too flat.',
  ].filter((note) => note !== false)
  return { ...known, sizes, summary: summaryOf(sizes, limit), notes }
}

/** Returns a message if the region has reads but too small a sample for an estimate, and otherwise undefined. */
function whySampleIsTooSmall(curves: readonly HitCurveMessage[]): string | undefined {
  const sampledReads = Math.round(sumOf(curves, 'sampledReads'))
  if (sumOf(curves, 'reads') < 0.5) return undefined
  if (sampledReads < SAMPLED_READS_MIN)
    return `Too few recent reads for an estimate: the sample has ${countText(sampledReads)}, and it takes ${countText(SAMPLED_READS_MIN)}.`
  const isNoisy = curves.some(({ rate, limit }) => rate < 1 && limit !== 'none')
  return isNoisy && sumOf(curves, 'sampledKeys') < SAMPLED_KEYS_MIN
    ? 'Too few keys are sampled for an estimate: the region is very small for its load.'
    : undefined
}

/**
 * Estimates the hit ratio at each memory size from the nodes' cache simulations. If they simulate the region's actual
 * eviction policy, the estimate for the current size should equal the measured hit ratio. Any difference is treated as
 * sampling error, and is subtracted from all estimates.
 */
function hitRatios(curves: readonly HitCurveMessage[], hitRatio: number, isAssumed: boolean): number[] {
  const reads = sumOf(curves, 'reads')
  const gains = SIZE_FACTORS.map((_, at) => curves.reduce((sum, curve) => sum + (curve.gains[at] ?? 0), 0))
  const error = isAssumed ? 0 : (gains[CURRENT_SIZE_INDEX] ?? 0)
  const ratios = gains.map((gain) => Math.min(1, Math.max(0, hitRatio + (gain - error) / reads)))
  // Make the curve monotonic, because a hit ratio that falls with more memory is sampling noise.
  return ratios.map((_, at) =>
    at < CURRENT_SIZE_INDEX
      ? Math.min(...ratios.slice(at, CURRENT_SIZE_INDEX + 1))
      : Math.max(...ratios.slice(CURRENT_SIZE_INDEX, at + 1)),
  )
}

function summaryOf(sizes: readonly AdvisedSize[], limit: RegionAdvice['limit']): string {
  const [half = 0, present = 0, twice = 0, fourfold = 0] = sizes.map(({ hitRatio }) => hitRatio)
  const matters = (from: number, to: number): boolean =>
    to - from >= Math.max(GAIN_MIN / 10, Math.min(GAIN_MIN, SPARED_MIN * (1 - from)))
  const raise = (to: number): string =>
    `would raise the hit ratio from ${percentText(present)} to ${percentText(to)}, with ${Math.round((100 * (to - present)) / (1 - present))}% fewer misses`
  if (matters(present, twice)) return `Twice the memory ${raise(twice)}.`
  if (matters(present, fourfold))
    return `Twice the memory would buy little, but four times ${raise(fourfold)}.`
  const more =
    limit === 'none'
      ? 'More memory would buy nothing, since the region evicts nothing'
      : 'Even four times the memory would buy next to nothing'
  return matters(half, present) ? `${more}.` : `${more}; half the size would do as well.`
}

function sumOf(curves: readonly HitCurveMessage[], count: Count): number {
  return curves.reduce((sum, curve) => sum + curve[count], 0)
}
