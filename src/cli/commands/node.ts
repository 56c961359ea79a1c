/** `ringcache node`: lists nodes and removes them from the cluster. */

import type { AdminApi, NodeReply } from '../../wire/admin.ts'
import { Command } from '../command.ts'
import { ClusterCommand, pause, type SharedOptions } from '../connection/connection.ts'
import { print, progressText, report } from '../terminal/output.ts'
import { namedValues } from '../terminal/table.ts'
import { nodeTable } from './status.ts'

const WAIT_MS = 500

interface LeaveOptions extends SharedOptions {
  readonly undo?: boolean
  readonly force?: boolean
  readonly wait?: boolean
}

export function nodeCommand(): Command {
  return new Command('node')
    .description('List, drain and remove nodes.')
    .addCommand(listCommand())
    .addCommand(infoCommand())
    .addCommand(
      leaveCommand(
        'drain',
        'Move all data off a node. The node remains a member and receives no data until you undo the drain.',
        (api, request) => api.drainNode(request),
      ),
    )
    .addCommand(
      leaveCommand(
        'decommission',
        'Move all data off a node and remove it from the cluster.',
        (api, request) => api.decommissionNode(request),
      ),
    )
    .addCommand(removeCommand())
}

function listCommand(): Command {
  return new ClusterCommand('list').description('List all nodes.').adminAction(async (api, options) => {
    const reply = await api.listNodes({})
    print(options, reply.nodes, () => nodeTable(reply.nodes))
  })
}

function infoCommand(): Command {
  return new ClusterCommand('info')
    .description('Show the details of a node.')
    .example('node1')
    .argument('<node>', 'id of the node')
    .adminAction(async (api, options, nodeId: string) => {
      const { node } = await api.getNode({ nodeId })
      print(options, node, () =>
        namedValues(Object.entries(node).map(([name, value]) => [name, String(value)] as const)),
      )
    })
}

function leaveCommand(
  name: string,
  description: string,
  call: (api: AdminApi, request: { nodeId: string; undo: boolean; force: boolean }) => Promise<NodeReply>,
): Command {
  return new ClusterCommand(name)
    .description(description)
    .example('node3 --wait', 'node3 --undo')
    .argument('<node>', 'id of the node')
    .option('--undo', 'undo the command, so that the node gets its share of the data again')
    .option('--force', 'proceed even if too few nodes remain for all replicas')
    .option('-w, --wait', 'wait until the node is empty')
    .adminAction(async (api, options: LeaveOptions, nodeId: string) => {
      const undo = options.undo === true
      await call(api, { nodeId, undo, force: options.force === true })
      if (options.wait === true && !undo) await untilEmpty(api, nodeId, options)
      const node = await find(api, nodeId)
      print(options, node ?? { nodeId, state: 'gone' }, () =>
        node === undefined ? `${nodeId} has left the cluster` : nodeTable([node]),
      )
    })
}

function removeCommand(): Command {
  return new ClusterCommand('remove')
    .description('Remove a failed node that will not return.')
    .example('node3')
    .argument('<node>', 'id of the node')
    .adminAction(async (api, options, nodeId: string) => {
      await api.removeNode({ nodeId })
      print(options, { nodeId, state: 'gone' }, () => `${nodeId} was removed from the cluster`)
    })
}

/** Waits until a decommissioned node is empty and has disappeared from the list. */
async function untilEmpty(api: AdminApi, nodeId: string, options: SharedOptions): Promise<void> {
  for (;;) {
    const node = await find(api, nodeId)
    if (node === undefined) return
    const left = node.primaries + node.backups + node.learners
    if (left === 0 && node.state !== 'leaving') return
    if (options.output === 'text') {
      const { progress } = await api.status({})
      report(`${left} partitions left on ${nodeId}; ${progressText(progress)}`)
    }
    await pause(2 * WAIT_MS)
  }
}

async function find(api: AdminApi, nodeId: string): Promise<NodeReply['node'] | undefined> {
  const { nodes } = await api.listNodes({})
  return nodes.find((node) => node.nodeId === nodeId)
}
