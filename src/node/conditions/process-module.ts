/**
 * Tests the disk with a write regularly, for the metric and its alert, and logs why the node does not serve. That line
 * is all that `ringcache start` prints about a wait, and `ringcache up` repeats it.
 */

import { messageOf } from '../../control/rebalance/findings.ts'
import { everyAligned, type Timer } from '../../kernel/scheduler.ts'
import { OBSTRUCTED, type StartObstacle, UNOBSTRUCTED } from '../../kernel/start-obstacle.ts'
import type { NodeContext } from '../node-context.ts'
import type { NodeModule } from '../node-module.ts'
import type { ProcessContext } from '../process/process-context.ts'
import { missingLinks } from './start-obstacle.ts'

const TICK_MS = 1000
const PROBE_TICKS = 30
const PROBE_FAILING_TICKS = 5
/** A temporary (`passing`) obstacle is logged only after this many ticks, so that a normal start logs nothing. */
const PASSING_TICKS = 5
/**
 * A permanent obstacle is logged after this many ticks, because a node with an outdated topology may be wrong about the
 * voters for a moment.
 */
const PERMANENT_TICKS = 2
const REPEAT_TICKS = 30

export function conditionsModule(
  node: NodeContext,
  { readiness }: Pick<ProcessContext, 'readiness'>,
): NodeModule {
  const { conditions, control, ports } = node
  let timer: Timer | undefined
  let ticks = 0
  /** `ticks` counts how long there has been any obstacle, and `kindTicks` how long it has been of the current kind. */
  let seen: { readonly ticks: number; readonly kind: string; readonly kindTicks: number } | undefined
  let logged: { readonly text: string; readonly tick: number } | undefined

  const currentObstacle = (): StartObstacle | undefined =>
    conditions.obstacle ??
    (readiness.isStarting
      ? { kind: 'passing', reason: ['some partitions do not serve yet', ...missingLinks(node)].join('; ') }
      : undefined)

  const log = async ({ kind, reason: own }: StartObstacle): Promise<void> => {
    const { topology } = control
    const dangers =
      kind === 'passing' && topology !== undefined
        ? await conditions.dangers(topology, false, topology.voters)
        : []
    const reason = [own, ...dangers.map(messageOf)].join('; ')
    const text = `${kind} ${reason}`
    if (seen?.kind !== kind || (text === logged?.text && ticks - logged.tick < REPEAT_TICKS)) return
    logged = { text, tick: ticks }
    ports.log[kind === 'passing' ? 'warn' : 'error'](OBSTRUCTED, { pid: process.pid, kind, reason })
  }

  const watchStart = (): void => {
    const obstacle = currentObstacle()
    if (obstacle === undefined) {
      if (logged !== undefined) ports.log.info(UNOBSTRUCTED, { pid: process.pid })
      seen = undefined
      logged = undefined
      return
    }
    const { kind } = obstacle
    seen = { ticks: (seen?.ticks ?? 0) + 1, kind, kindTicks: seen?.kind === kind ? seen.kindTicks + 1 : 1 }
    if (kind === 'passing' ? seen.ticks % PASSING_TICKS === 0 : seen.kindTicks >= PERMANENT_TICKS)
      void log(obstacle)
  }

  return {
    start: () => {
      timer = everyAligned(ports.scheduler, TICK_MS, () => {
        const period = conditions.disk.failure === undefined ? PROBE_TICKS : PROBE_FAILING_TICKS
        if (++ticks % period === 0) void conditions.disk.probe()
        watchStart()
      })
    },
    drain: () => timer?.cancel(),
  }
}
