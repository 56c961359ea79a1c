/**
 * Builds the list of problems on the dashboard, from the findings of `cluster check` and from the nodes' reports. A
 * cause, such as a node that is down, is listed before its effects, such as missing copies.
 */

import { type Finding, messageOf, sortedBySeverity, startCommand } from '../../control/rebalance/findings.ts'
import { countText, durationText, percentText, sizeText } from '../../kernel/text/figures.ts'
import { escapeControlCharacters, shellWord, shortened } from '../../kernel/text/one-line.ts'
import type { AlertMessage, BigKeyMessage, HotKeyMessage } from '../../wire/services/admin.ts'
import type { KeyMessage } from '../../wire/services/admin-inspection.ts'
import type { NodeRow, OnNode, Problem, RegionLoad } from '../../wire/services/dashboard.ts'

export interface Symptoms {
  readonly nodes: readonly NodeRow[]
  readonly isAllServed: boolean
  readonly regions: readonly { readonly name: string; readonly load: RegionLoad }[]
  /** Nodes that have stopped gracefully and are still on the ring. */
  readonly stopped: readonly string[]
  /** Whether the other nodes could hold all copies of the given node. Otherwise a drain is refused. */
  readonly canDrain: (nodeId: string) => boolean
  readonly findings: readonly Finding[]
  /** Hot keys are sorted by rate and big keys by size, both in descending order. */
  readonly hot: readonly OnNode<HotKeyMessage>[]
  readonly big: readonly OnNode<BigKeyMessage>[]
  readonly alerts: readonly AlertMessage[]
  /** The problems that the nodes have derived from their own event logs. */
  readonly reported: readonly Problem[]
}

const REPORTED_PAUSE_MIN_MS = 500
/** A key is hot if it reaches both this rate and this share of all requests. */
const HOT_PER_SECOND = 100
const HOT_SHARE = 0.25
/** Errors are a problem if they reach both this rate and this share of a region's calls. */
const ERRORS_PER_SECOND = 1
const ERROR_SHARE = 0.01
const BIG_BYTES = 2 ** 20
const BIG_WARNING_BYTES = 4 * 2 ** 20
const PROBLEMS_MAX = 6

/** The advice and the suggested command for each alert metric. */
const ALERT_ADVICE: Readonly<Record<string, readonly [string, string]>> = {
  memory: ['Raise memory.limit, add a node, or give regions a size.', 'ringcache key big'],
  evictionRate: ['Give the region more room, or shorten its time to live.', 'ringcache region list'],
  hitRatio: [
    'This ratio leaves out near caches. Look for evictions, short times to live and frequent invalidations.',
    'ringcache region list',
  ],
  replicationLag: ['Look for a slow node or a slow network.', 'ringcache slow'],
  eventLoopLag: ['Look for CPU limits and large values.', 'ringcache slow'],
  siteLag: ['Check the network, and that a synchronizer runs in that site.', 'ringcache site status'],
  siteGaps: ['That site lost data, or had no synchronizer for too long.', 'ringcache site status'],
  siteConflicts: ['Write each key in one site, or merge the values.', 'ringcache site status'],
  siteDrops: ['Look for large values, and for a link that is slow or cut.', 'ringcache site status'],
}

export function diagnose(symptoms: Symptoms): Problem[] {
  const absenceProblems = absentNodeProblems(symptoms)
  const isNodeAbsent =
    absenceProblems.length > 0 || symptoms.nodes.some(({ silence }) => silence !== undefined)
  const problems = sortedBySeverity([
    ...absenceProblems,
    ...pauseProblems(symptoms),
    ...regionErrorProblems(symptoms),
    ...hotKeyProblems(symptoms),
    ...bigKeyProblems(symptoms),
    ...alertProblems(symptoms, isNodeAbsent),
    ...new Map(symptoms.reported.map((problem) => [problem.title, problem])).values(),
    ...fromFindings(symptoms, isNodeAbsent, absenceProblems.length > 0),
  ])
  if (problems.length <= PROBLEMS_MAX) return problems
  const overflow = problems.splice(PROBLEMS_MAX - 1)
  const advice = shortened(overflow.map(({ title }) => title).join('. '))
  return [
    ...problems,
    { severity: overflow[0]?.severity ?? 'info', title: `${overflow.length} more`, advice, commands: [] },
  ]
}

function absentNodeProblems({ nodes, isAllServed, stopped, findings }: Symptoms): Problem[] {
  const unexplained = nodes.filter((node) => !findings.some(({ nodeId }) => nodeId === node.nodeId))
  const nodeIdsWith = (silence: string): string[] =>
    unexplained.flatMap((node) => (node.silence === silence ? node.nodeId : []))
  const effect = findings.find(({ role, severity }) => role === 'effect' && severity === 'warning')
  const risk = effect === undefined ? '' : ` ${sentence(messageOf(effect))}`
  // Without a majority no node can be removed, so the advice is left to the finding `voters-lost`.
  const lacksMajority = findings.some(({ code }) => code === 'voters-lost')
  const mayRemove = nodes.filter(({ silence }) => silence === undefined).length >= 3
  const problem = (
    ids: readonly string[],
    state: string,
    advice: string,
    commands: (id: string) => string[],
  ): Problem[] =>
    ids[0] === undefined
      ? []
      : [
          {
            severity: 'warning',
            title: `${ids.join(', ')} ${ids.length > 1 ? 'are' : 'is'} ${state}`,
            advice: lacksMajority
              ? ''
              : `${isAllServed ? 'The other nodes serve every partition. ' : ''}${advice}${risk}`,
            commands: lacksMajority ? [] : commands(ids[0]),
          },
        ]
  return [
    ...problem(
      nodeIdsWith('unreachable'),
      'down',
      mayRemove
        ? 'Start the process again, or remove the node if it is gone for good.'
        : 'Start the process again. If the node is gone for good, start a replacement before you remove it, because fewer than three nodes cannot fail over.',
      (id) => [startCommand(id), ...(mayRemove ? [`ringcache node remove ${shellWord(id)}`] : [])],
    ),
    ...problem(
      nodeIdsWith('stalled'),
      'stalled',
      'No answer arrives, and no connection is refused. The process is frozen or lacks CPU or memory, or its machine or network has failed. Restart it if it stays so.',
      (id) => [`ringcache node info ${shellWord(id)}`],
    ),
    ...problem(
      stopped,
      'stopped',
      'Start the process again. Otherwise its copies are rebuilt on the other nodes, if there are enough of them.',
      (id) => [startCommand(id)],
    ),
  ]
}

function pauseProblems({ nodes, canDrain }: Symptoms): Problem[] {
  return nodes.flatMap(({ nodeId, load, drained }) => {
    if (load === undefined || load.pauseMs < REPORTED_PAUSE_MIN_MS) return []
    const mayDrain = !drained && nodes.every(({ silence }) => silence === undefined) && canDrain(nodeId)
    return {
      severity: 'warning',
      title: `${nodeId} stalled for ${durationText(load.pauseMs)} within the last minute`,
      advice: `Its event loop stood still, and calls waited. Look for CPU limits, swapping or other processes on its machine.${mayDrain ? ' If it recurs, move its work to the other nodes.' : ''}`,
      commands: ['ringcache slow', ...(mayDrain ? [`ringcache node drain ${shellWord(nodeId)}`] : [])],
    }
  })
}

function regionErrorProblems({ regions }: Symptoms): Problem[] {
  return regions.flatMap(({ name, load: { hits, misses, writes, errors } }) => {
    const share = errors / (hits + misses + writes + errors)
    if (errors < ERRORS_PER_SECOND || share < ERROR_SHARE) return []
    return {
      severity: 'warning',
      title: `${percentText(share)} of the calls in region ${name} fail`,
      advice: `Nodes answer ${countText(errors)} calls a second with an error. The metric ringcache_refusals_total names the codes, and the errors of the clients say what to do.`,
      commands: ['ringcache metrics show | grep refusals_total'],
    }
  })
}

function hotKeyProblems({ hot, nodes }: Symptoms): Problem[] {
  const nearHitRate = hot.reduce((sum, key) => sum + key.nearHitsPerMinute / 60, 0)
  const totalRate = nodes.reduce((sum, { load }) => sum + (load?.perSecond ?? 0), nearHitRate)
  const rateAtNodes = (key: HotKeyMessage): number => (key.perMinute - key.nearHitsPerMinute) / 60
  const isHot = (perSecond: number, baseRate: number): boolean =>
    perSecond >= Math.max(HOT_PER_SECOND, HOT_SHARE * baseRate)
  const hotKeyAtNodes = hot.find((key) => isHot(rateAtNodes(key), totalRate - nearHitRate))
  const key = hotKeyAtNodes ?? hot.find(({ perMinute }) => isHot(perMinute / 60, totalRate))
  if (key === undefined) return []
  const perSecond = key.perMinute / 60
  const clientText = key.client === '' ? '' : `, mainly from the client ${shortened(key.client, 80)}`
  const remedy =
    hotKeyAtNodes === undefined
      ? `Near caches answer ${percentText(key.nearHitsPerMinute / key.perMinute)} of them, so ${key.nodeId} is not burdened.`
      : key.writesPerMinute / 60 > rateAtNodes(key) / 2
        ? `Most are writes on ${key.nodeId}: spread them over several keys, or write less often.`
        : `${key.nodeId} serves them. Connect with nearCache: 'hot', so that clients keep the key.`
  return [
    {
      severity: hotKeyAtNodes === undefined ? 'info' : 'warning',
      title: `Hot key: ${nameOf(key)}`,
      advice: `It gets ${countText(perSecond)} requests a second, ${percentText(Math.min(1, perSecond / totalRate))} of all${clientText}. ${remedy}`,
      commands: [`ringcache key hot --region ${shellWord(key.region)}`],
    },
  ]
}

function bigKeyProblems({ big }: Symptoms): Problem[] {
  const [key, ...others] = big.filter(({ bytes }) => bytes >= BIG_BYTES)
  if (key === undefined) return []
  const region = `--region ${shellWord(key.region)}`
  const canBeTyped = !key.hidden && escapeControlCharacters(key.key) === key.key && !key.key.startsWith('-')
  const othersText =
    others.length === 0 ? '' : ` At least ${others.length} more have over ${sizeText(BIG_BYTES)}.`
  return [
    {
      severity: key.bytes >= BIG_WARNING_BYTES ? 'warning' : 'info',
      title: `Big value: ${nameOf(key)} has ${sizeText(key.bytes)}`,
      advice: `Each read and write of it delays other calls on ${key.nodeId}. Split the value, or keep it out of the cache.${othersText}`,
      commands: [
        `ringcache key big ${region}`,
        ...(canBeTyped ? [`ringcache key delete ${shellWord(key.key)} ${region}`] : []),
      ],
    },
  ]
}

/** Turns firing alerts into problems, except those that an absent or stalled node already explains. */
function alertProblems(symptoms: Symptoms, isNodeAbsent: boolean): Problem[] {
  const isStalled = isNodeAbsent || pauseProblems(symptoms).length > 0
  return symptoms.alerts.flatMap(({ firing, name, metric, message }) => {
    const isNodeLag = metric === 'replicationLag' || metric === 'eventLoopLag'
    if (!firing || (metric === 'nodesDown' && isNodeAbsent) || (isNodeLag && isStalled)) return []
    const [advice, command] = ALERT_ADVICE[metric] ?? ['', 'ringcache status']
    return {
      severity: 'warning',
      title: `The alert ${name} fires`,
      advice: `${message}. ${advice}`,
      commands: [command],
    }
  })
}

/**
 * Turns findings into problems. While a node is absent, findings about the absence and its effects are left out,
 * because `absentNodeProblems` covers them. Otherwise only the first effect is shown, because all effects share one
 * cause.
 */
function fromFindings({ findings, nodes }: Symptoms, isNodeAbsent: boolean, isRiskShown: boolean): Problem[] {
  const effect = findings.find(({ role }) => role === 'effect')
  return findings
    .filter(
      (one) =>
        one.role === undefined || (one.role === 'absence' ? !isNodeAbsent : one === effect && !isRiskShown),
    )
    .map(({ severity, role, cause, advice, commands = ['ringcache cluster check'] }) => {
      const title = cause.replaceAll('`', '')
      const defaultAdvice =
        role === 'effect' && !isNodeAbsent
          ? 'The cluster repairs this by itself. Stop no node until it has.'
          : ''
      return {
        severity,
        title: nodes.some(({ nodeId }) => title.startsWith(`${nodeId} `)) ? title : capitalized(title),
        advice: advice === undefined ? defaultAdvice : sentence(advice),
        commands,
      }
    })
}

function nameOf({ key, hidden, region }: KeyMessage): string {
  return `${hidden ? 'a key that you may not read' : shortened(key, 120)} in region ${region}`
}

function sentence(text: string): string {
  return `${capitalized(text.replaceAll('`', ''))}${text.endsWith('.') ? '' : '.'}`
}

function capitalized(text: string): string {
  return text.charAt(0).toUpperCase() + text.slice(1)
}
