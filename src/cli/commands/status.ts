/** `ringcache status`: an overview of the cluster. */

import { systemClock } from '../../adapters/system/clock.ts'
import type { Admin } from '../../admin/admin.ts'
import type { ClusterStatus } from '../../admin/status.ts'
import { toCacheError } from '../../kernel/errors.ts'
import { escapeControlCharacters, escapeExceptNewlines } from '../../kernel/text/one-line.ts'
import type { NodeViewMessage } from '../../wire/services/admin.ts'
import type { Command } from '../command.ts'
import { ClusterCommand, pause, type SharedOptions } from '../connection/connection.ts'
import { exitWhenPipeCloses, print, progressText, timeText } from '../terminal/output.ts'
import { shownJson } from '../terminal/shown-text.ts'
import { namedValues, table } from '../terminal/table.ts'

interface StatusOptions extends SharedOptions {
  readonly watch?: boolean
}

const WATCH_MS = 1000
const CLEAR_SCREEN = '\x1b[H\x1b[J'

export function statusCommand(): Command {
  return new ClusterCommand('status')
    .description('Show an overview of the cluster.')
    .example('', '--watch', '--address 127.0.0.1:7401 --output json')
    .option('-w, --watch', 'show the overview again whenever it changes, until interrupted')
    .clientAction(async (admin, options: StatusOptions) => {
      if (options.watch === true) return watch(admin, options)
      const status = await admin.getStatus()
      const text = options.output === 'json' ? '' : await statusText(admin, status)
      print(options, status, () => text)
    })
}

/**
 * Prints the overview whenever it changes, and keeps polling even while no node answers. A terminal shows only the
 * newest overview, whereas JSON output has one line per overview.
 */
async function watch(admin: Admin, { output }: StatusOptions): Promise<never> {
  exitWhenPipeCloses()
  const isJson = output === 'json'
  const start = process.stdout.isTTY ? CLEAR_SCREEN : ''
  for (let shown = ''; ; await pause(WATCH_MS)) {
    const text = await admin.getStatus().then(
      (status) => (isJson ? shownJson(status) : statusText(admin, status)),
      (error: unknown) => {
        const { code, message, retryable } = toCacheError(error)
        if (!retryable && code !== 'CLOSED') throw error
        return isJson ? shownJson({ error: { code, message } }) : message
      },
    )
    if (text === shown) continue
    shown = text
    console.log(
      isJson ? text : `${start}since ${timeText(systemClock.wallMs())}\n\n${escapeExceptNewlines(text)}\n`,
    )
  }
}

async function statusText(admin: Admin, status: ClusterStatus): Promise<string> {
  const { partitions, partitionsFull, partitionsBlocked, partitionsUnsettled } = status
  const overview = namedValues([
    ['summary', servedText(status)],
    ['cluster', `${status.clusterName} (${status.clusterId}), epoch ${status.epoch}`],
    [
      'nodes',
      `${status.nodesUp} of ${status.nodes} up; voters ${status.voters.join(', ')}${status.majorityLost ? '; no majority' : ''}`,
    ],
    [
      'partitions',
      `${partitionsBlocked === 0 ? 'all served; ' : ''}${partitionsFull} of ${partitions} complete, ${partitionsBlocked} blocked, ${partitionsUnsettled} settling`,
    ],
    ['regions', status.regions.join(', ')],
    ['rebalance', progressText(status.progress)],
    ...(await safetyLines(admin, status)).map((line, at) => [at === 0 ? 'safe' : '', line] as const),
  ])
  const problem = status.problem === '' ? [] : [`critical: ${escapeControlCharacters(status.problem)}`]
  return [overview, nodeTable(status.members), ...problem].join('\n\n')
}

/**
 * Returns output lines that say whether a node can safely stop. If stopping is unsafe, each reason gets its own line.
 */
async function safetyLines(admin: Admin, { safe, problem }: ClusterStatus): Promise<string[]> {
  if (safe) return ['yes: any one node may stop']
  if (problem !== '') return ['no: see the critical problem below']
  // Ignore a failure of this second call, because the overview is still useful without the reasons.
  const answer = await admin.checkSafe().catch(() => undefined)
  const [first = 'see `ringcache cluster check`', ...others] = answer?.reasons ?? []
  return [`no: ${first}`, ...others]
}

/**
 * Summarizes the cluster's state from an application's point of view: which keys are served, and with how many copies.
 */
function servedText(status: ClusterStatus): string {
  const { partitions, partitionsBlocked, copies = 0, copiesWanted = 0 } = status
  if (partitionsBlocked === partitions) return 'no keys are served'
  if (partitionsBlocked > 0)
    return `some keys are not served: those of ${partitionsBlocked} of ${partitions} partitions`
  const share = `${copies} of ${copiesWanted} ${copiesWanted === 1 ? 'copy' : 'copies'}`
  const copiesInSync = status.members
    .filter((node) => ['active', 'drained', 'leaving'].includes(stateOf(node)))
    .reduce((sum, { primaries, backups }) => sum + primaries + backups, 0)
  const isUneven = copies < copiesWanted && copiesInSync !== copies * partitions
  return `all keys are served, ${isUneven ? 'some ' : ''}with ${share}`
}

export function nodeTable(nodes: ClusterStatus['members']): string {
  const hasVersions = nodes.some(({ version }) => version !== undefined)
  return table(
    [
      'NODE',
      'ADDRESS',
      { title: 'ZONE', usual: 'default' },
      'STATE',
      { title: 'LIVENESS', usual: 'alive' },
      'VOTER',
      'PRIMARIES',
      'FOLLOWERS',
      { title: 'LEARNERS', usual: 0 },
      ...(hasVersions ? ['VERSION'] : []),
    ],
    nodes.map((node) => [
      node.nodeId,
      node.address,
      node.zone,
      stateOf(node),
      node.liveness,
      node.voter ? 'yes' : 'no',
      node.primaries,
      node.backups,
      node.learners,
      ...(hasVersions ? [node.version ?? '?'] : []),
    ]),
  )
}

/**
 * Returns the state to display for a node. A node that is seen as dead is shown as `down` even if the topology still
 * lists it as active, because the topology records a failure only once a majority of the voters agrees.
 */
function stateOf({ state, liveness, drained }: NodeViewMessage): string {
  if (state !== 'failed' && state !== 'gone' && (liveness === 'dead' || liveness === 'left')) return 'down'
  if (state === 'active' && liveness === 'restarted') return 'waiting'
  return drained && state === 'active' ? 'drained' : state
}
