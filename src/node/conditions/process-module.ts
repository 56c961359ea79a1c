/**
 * Runs two periodic checks. It makes a test write, which keeps the metric `ringcache_disk_writable` current. It also
 * logs any *obstacle*, the reason why the node does not serve. Users of `ringcache start` and `ringcache up` depend on
 * that log line to learn what the node is waiting for.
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
const FAILED_DISK_PROBE_TICKS = 5
/** A temporary (`passing`) obstacle is logged only after this many ticks, so that a normal start logs nothing. */
const TEMPORARY_OBSTACLE_TICKS = 5
/**
 * The number of ticks before a permanent obstacle (a reason for not serving that will not go away by itself) is logged.
 * The delay avoids false reports: a node with an outdated topology may briefly be wrong about the voters.
 */
const PERMANENT_OBSTACLE_TICKS = 2
const LOG_REPEAT_TICKS = 30

export function conditionsModule(
  node: NodeContext,
  { readiness }: Pick<ProcessContext, 'readiness'>,
): NodeModule {
  const { conditions, control, ports } = node
  let timer: Timer | undefined
  let ticks = 0
  /** `ticks` counts how long there has been any obstacle, and `kindTicks` how long it has been of the current kind. */
  let obstacleAge: { readonly ticks: number; readonly kind: string; readonly kindTicks: number } | undefined
  let lastLogged: { readonly text: string; readonly tick: number } | undefined

  const currentObstacle = (): StartObstacle | undefined =>
    conditions.obstacle ??
    (readiness.isStarting
      ? { kind: 'passing', reason: ['some partitions do not serve yet', ...missingLinks(node)].join('; ') }
      : undefined)

  const logObstacle = async ({ kind, reason: ownReason }: StartObstacle): Promise<void> => {
    const { topology } = control
    const dangers =
      kind === 'passing' && topology !== undefined
        ? await conditions.dangers(topology, false, topology.voters)
        : []
    const reason = [ownReason, ...dangers.map(messageOf)].join('; ')
    const text = `${kind} ${reason}`
    if (
      obstacleAge?.kind !== kind ||
      (text === lastLogged?.text && ticks - lastLogged.tick < LOG_REPEAT_TICKS)
    )
      return
    lastLogged = { text, tick: ticks }
    ports.log[kind === 'passing' ? 'warn' : 'error'](OBSTRUCTED, { pid: process.pid, kind, reason })
  }

  const watchStart = (): void => {
    const obstacle = currentObstacle()
    if (obstacle === undefined) {
      if (lastLogged !== undefined) ports.log.info(UNOBSTRUCTED, { pid: process.pid })
      obstacleAge = undefined
      lastLogged = undefined
      return
    }
    const { kind } = obstacle
    obstacleAge = {
      ticks: (obstacleAge?.ticks ?? 0) + 1,
      kind,
      kindTicks: obstacleAge?.kind === kind ? obstacleAge.kindTicks + 1 : 1,
    }
    if (
      kind === 'passing'
        ? obstacleAge.ticks % TEMPORARY_OBSTACLE_TICKS === 0
        : obstacleAge.kindTicks >= PERMANENT_OBSTACLE_TICKS
    )
      void logObstacle(obstacle)
  }

  return {
    start: () => {
      timer = everyAligned(ports.scheduler, TICK_MS, () => {
        const period = conditions.disk.failure === undefined ? PROBE_TICKS : FAILED_DISK_PROBE_TICKS
        if (++ticks % period === 0) void conditions.disk.probe()
        watchStart()
      })
    },
    drain: () => timer?.cancel(),
  }
}
