/** `ringcache node`: lists nodes, fails them over, and removes them from the cluster. */

import type { Admin } from '../../admin/admin.ts'
import type { WaitOptions } from '../../admin/link.ts'
import type { FailoverResult } from '../../admin/moves.ts'
import type { FailoverReply } from '../../wire/services/admin.ts'
import { Command } from '../command.ts'
import { ClusterCommand, type SharedOptions } from '../connection/connection.ts'
import { print, progressText, report } from '../terminal/output.ts'
import { progressReporter } from '../terminal/progress.ts'
import { namedValues } from '../terminal/table.ts'
import { nodeTable } from './status.ts'

interface HandoverOptions extends SharedOptions {
  readonly wait: boolean
}

interface LeaveOptions extends SharedOptions {
  readonly undo?: boolean
  readonly force?: boolean
  readonly wait?: boolean
}

export function nodeCommand(): Command {
  return new Command('node')
    .description('List, drain, fail over and remove nodes.')
    .addCommand(listCommand())
    .addCommand(infoCommand())
    .addCommand(
      leaveCommand(
        'drain',
        'Move all data off a node. The node remains a member and receives no data until you undo the drain.',
      ),
    )
    .addCommand(leaveCommand('decommission', 'Move all data off a node and remove it from the cluster.'))
    .addCommand(removeCommand())
    .addCommand(failoverCommand())
    .addCommand(failbackCommand())
}

function listCommand(): Command {
  return new ClusterCommand('list').description('List all nodes.').clientAction(async (admin, options) => {
    const nodes = await admin.getNodes()
    print(options, nodes, () => nodeTable(nodes))
  })
}

function infoCommand(): Command {
  return new ClusterCommand('info')
    .description('Show the details of a node.')
    .example('node1')
    .argument('<node>', 'id of the node')
    .clientAction(async (admin, options, nodeId: string) => {
      const node = await admin.getNode(nodeId)
      print(options, node, () =>
        namedValues(Object.entries(node).map(([name, value]) => [name, String(value)] as const)),
      )
    })
}

function leaveCommand(name: 'drain' | 'decommission', description: string): Command {
  return new ClusterCommand(name)
    .description(description)
    .example('node3 --wait', 'node3 --undo')
    .argument('<node>', 'id of the node')
    .option('--undo', 'undo the command, so that the node gets its share of the data again')
    .option('--force', 'proceed even if too few nodes remain for all replicas')
    .option('-w, --wait', 'wait until the node is empty')
    .clientAction(async (admin, options: LeaveOptions, nodeId: string) => {
      const { undo, force, wait } = options
      const node = await admin[`${name}Node`](nodeId, {
        undo,
        force,
        wait,
        onProgress: progressReporter(
          options,
          ({ partitionsLeft, progress }) =>
            `${partitionsLeft} partitions left on ${nodeId}; ${progressText(progress)}`,
        ),
      })
      print(options, node ?? { nodeId, state: 'gone' }, () =>
        node === undefined ? `${nodeId} has left the cluster` : nodeTable([node]),
      )
      if (name === 'decommission' && !undo) await warnOfFewNodes(admin, nodeId)
    })
}

function removeCommand(): Command {
  return new ClusterCommand('remove')
    .description(
      'Remove a failed node that will not return. Start its replacement first if fewer than three nodes would remain, because they cannot fail over.',
    )
    .example('node3')
    .argument('<node>', 'id of the node')
    .clientAction(async (admin, options, nodeId: string) => {
      await admin.removeNode(nodeId)
      print(options, { nodeId, state: 'gone' }, () => `${nodeId} was removed from the cluster`)
      await warnOfFewNodes(admin, nodeId)
    })
}

async function warnOfFewNodes(admin: Admin, removedId: string): Promise<void> {
  // Ignore a failure to list the nodes, because the change has already been made and the command must not fail now.
  const nodes = await admin.getNodes().catch(() => [])
  const left = nodes.map(({ nodeId }) => nodeId).filter((nodeId) => nodeId !== removedId)
  if (left.length === 0 || left.length >= 3) return
  report(
    `warning: ${left.length === 1 ? 'one node remains' : 'two nodes remain'}, which cannot fail over: if ${left.join(' or ')} fails, the cluster stops serving.\nAdd nodes until three run: list each in cluster.yaml, and run \`ringcache start --node <id>\`.`,
  )
}

function failoverCommand(): Command {
  return new ClusterCommand('failover')
    .description(
      'Hand the primaries of a node over to another node. Partitions of which that node has no copy go to one of their other replicas, so no data moves. The first node keeps its copies, and gets no primaries until `node failback`.',
    )
    .example('node1 node2')
    .argument('<from>', 'id or address of the node that gives up its primaries')
    .argument('<to>', 'id or address of the node that takes them')
    .option('--no-wait', 'start the handovers without waiting for them')
    .clientAction(async (admin, options: HandoverOptions, from: string, to: string) => {
      const result = await admin.failoverNode(from, to, waiting(options))
      print(options, result, () => handoverText(result))
    })
}

function failbackCommand(): Command {
  return new ClusterCommand('failback')
    .description('Undo a failover, so that the node gets its share of the primaries again.')
    .example('node1')
    .argument('<node>', 'id or address of the node')
    .option('--no-wait', 'start the handovers without waiting for them')
    .clientAction(async (admin, options: HandoverOptions, node: string) => {
      const result = await admin.failbackNode(node, waiting(options))
      print(options, result, () => handoverText(result))
    })
}

function waiting(options: HandoverOptions): WaitOptions<FailoverReply> {
  return {
    wait: options.wait,
    onProgress: progressReporter(options, ({ handoversLeft }) => `${handoversLeft} primaries to hand over`),
  }
}

function handoverText({ from, to, primaries, handoversLeft, gained }: FailoverResult): string {
  if (handoversLeft > 0)
    return `${handoversLeft} primaries to hand over; \`ringcache status\` shows the progress`
  if (to === '') return `${from} is primary of ${primaries} partitions`
  const takers = Object.entries(gained).filter(([, count]) => count > 0)
  return [
    `${from} is failed over to ${to}`,
    ...takers.map(([nodeId, count]) => `${nodeId} took ${count} primaries`),
    ...(primaries === 0
      ? []
      : [`${from} stays primary of ${primaries} partitions that have no other copy in sync`]),
  ].join('\n')
}
