/** Lists, creates and alters the placement groups of a running cluster. */

import { CacheError, invalidArgument } from '../kernel/errors.ts'
import { integerIn } from '../kernel/option-checks.ts'
import { FACTOR_MAX } from '../topology/placement/groups.ts'
import { PARTITIONS_MAX } from '../topology/record-codec.ts'
import type { GroupMessage } from '../wire/services/admin.ts'
import { checkOptions } from './arguments.ts'
import { type AdminLink, checkList, WAIT_OPTIONS, type WaitOptions } from './link.ts'
import { WaitMonitor } from './patience.ts'

export interface GroupChanges {
  /**
   * The number of copies of each entry, from 1 to 7. A new group defaults to the factor of the group `default`, or to
   * its own number of nodes if that number is lower.
   */
  readonly factor?: number | undefined
  /** The ids of the nodes that hold the group's data. A new group defaults to `'all'`. */
  readonly nodes?: readonly string[] | 'all' | undefined
}

export interface NewGroup extends GroupChanges {
  /** The number of partitions, which cannot be changed later. The default is 128. */
  readonly partitions?: number | undefined
}

const POLL_MS = 500

export class AdminGroups {
  readonly #link: AdminLink

  constructor(link: AdminLink) {
    this.#link = link
  }

  async list(): Promise<readonly GroupMessage[]> {
    return (await this.#link.nodes.any().listGroups({})).groups
  }

  /** Creates a placement group, which initially has no regions. A group cannot be dropped. */
  async create(name: string, options: NewGroup = {}): Promise<GroupMessage> {
    checkOptions(options, ['factor', 'nodes', 'partitions'], 'groups.create')
    const partitions = countOf(options.partitions, 'partitions', PARTITIONS_MAX)
    return this.#link.nodes.any().createGroup({ name, partitions, ...placingOf(options) })
  }

  /**
   * Changes the replication factor or the nodes of a group. The data moves while the cluster keeps serving.
   *
   * With `wait`, the call rejects with UNAVAILABLE if a node failure or a paused rebalance blocks the data moves. The
   * group keeps its new settings even then.
   */
  async alter(
    name: string,
    changes: GroupChanges,
    options: WaitOptions<GroupMessage> = {},
  ): Promise<GroupMessage> {
    checkOptions(changes ?? {}, ['factor', 'nodes'], 'groups.alter')
    checkOptions(options, WAIT_OPTIONS, 'groups.alter')
    const api = this.#link.nodes.any()
    let group = await api.alterGroup({
      name,
      ...placingOf(changes ?? {}),
      allNodes: changes?.nodes === 'all',
    })
    const patience = new WaitMonitor(this.#link, options.signal)
    while (options.wait && group.partitionsLeft > 0) {
      if (group.obstacle !== '')
        throw new CacheError(
          'UNAVAILABLE',
          `the group ${name} is changed, but ${group.partitionsLeft} partitions are not in place, and ${group.obstacle}: see \`ringcache cluster check\``,
        )
      options.onProgress?.(group, patience.causes)
      await patience.pause(
        POLL_MS,
        `${group.partitionsLeft} partitions of the group ${name} are not in place`,
      )
      group = (await patience.ask(() => api.listGroups({}))).groups.find((one) => one.name === name) ?? group
    }
    return group
  }
}

function placingOf({ factor, nodes = 'all' }: GroupChanges): { factor: number; nodes: readonly string[] } {
  if (nodes !== 'all' && checkList(nodes, 'nodes').length === 0)
    throw invalidArgument("nodes is empty; name some nodes, or give 'all'")
  return { factor: countOf(factor, 'factor', FACTOR_MAX), nodes: nodes === 'all' ? [] : nodes }
}

/** Validates an optional count. An omitted count becomes 0, which the protocol treats as not given. */
function countOf(value: number | undefined, what: string, max: number): number {
  return value === undefined ? 0 : integerIn(value, what, 1, max)
}
