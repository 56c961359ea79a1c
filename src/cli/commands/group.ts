/** `ringcache group`: lists, creates and alters placement groups, including their replication factors. */

import { Option } from 'commander'
import type { NewGroup } from '../../admin/groups.ts'
import { invalidArgument } from '../../kernel/errors.ts'
import type { GroupMessage } from '../../wire/services/admin.ts'
import { listed } from '../arguments/listed.ts'
import { wholeNumber } from '../arguments/whole-number.ts'
import { Command } from '../command.ts'
import { ClusterCommand, type SharedOptions } from '../connection/connection.ts'
import { print } from '../terminal/output.ts'
import { progressReporter } from '../terminal/progress.ts'
import { table } from '../terminal/table.ts'

interface GroupOptions extends SharedOptions, NewGroup {
  readonly allNodes?: boolean
  readonly wait?: boolean
}

export function groupCommand(): Command {
  return new Command('group')
    .description('List, create and alter placement groups, and change the replication factor.')
    .addCommand(listCommand())
    .addCommand(createCommand())
    .addCommand(alterCommand())
}

function listCommand(): Command {
  return new ClusterCommand('list')
    .description('List the placement groups with their nodes and regions.')
    .clientAction(async (admin, options) => {
      const groups = await admin.groups.list()
      print(options, groups, () => groupTable(groups))
    })
}

function createCommand(): Command {
  return placingCommand('create')
    .description(
      'Create a placement group. By default it uses all nodes and the factor of the group `default`. A group cannot be dropped.',
    )
    .example('users --nodes node1,node2 --factor 2')
    .option(
      '--partitions <count>',
      'number of partitions, which cannot be changed (default: 128)',
      wholeNumber,
    )
    .clientAction(async (admin, options: GroupOptions, name: string) => {
      const { factor, nodes, partitions } = options
      const group = await admin.groups.create(name, { factor, nodes, partitions })
      print(options, group, () => groupTable([group]))
    })
}

function alterCommand(): Command {
  return placingCommand('alter')
    .description(
      'Change the replication factor or the nodes of a group. The data follows while the cluster serves. Regions without a group of their own are in the group `default`.',
    )
    .example('default --factor 3 --wait', 'users --nodes node3,node4')
    .addOption(new Option('--all-nodes', 'use all nodes, including those that join later').conflicts('nodes'))
    .option('-w, --wait', 'wait until all copies are in place')
    .clientAction(async (admin, options: GroupOptions, name: string) => {
      const { factor, wait } = options
      const nodes = options.allNodes === true ? 'all' : options.nodes
      if (factor === undefined && nodes === undefined)
        throw invalidArgument('say what to change: --factor, --nodes or --all-nodes')
      const onProgress = progressReporter(
        options,
        ({ partitionsLeft, partitions }: GroupMessage) =>
          `${partitionsLeft} of ${partitions} partitions left`,
      )
      const group = await admin.groups.alter(name, { factor, nodes }, { wait, onProgress })
      print(options, group, () => groupTable([group]))
    })
}

function placingCommand(name: string): ClusterCommand {
  return new ClusterCommand(name)
    .argument('<name>', 'name of the group')
    .option('--factor <count>', 'copies of each entry, from 1 to 7', wholeNumber)
    .option('--nodes <id,...>', 'nodes that hold the data of the group', listed)
}

function groupTable(groups: readonly GroupMessage[]): string {
  return table(
    ['GROUP', 'FACTOR', 'PARTITIONS', 'TO MOVE', 'NODES', 'REGIONS'],
    groups.map(({ name, factor, partitions, partitionsLeft, nodes, regions }) => [
      name,
      factor,
      partitions,
      partitionsLeft,
      nodes.join(',') || 'all',
      regions.join(',') || 'none',
    ]),
  )
}
