import { ConnectionBudget, type ConnectionBudgetPorts } from '../../../src/kernel/memory/connection-budget.ts'
import type { Scheduler } from '../../../src/kernel/scheduler.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'

/** Creates the budget of a node of 256 MB. By default, the node is not short of memory. */
export function budgetOf(
  scheduler: Scheduler = new VirtualTime(),
  memory: ConnectionBudgetPorts['memory'] = { limitBytes: 256 * 2 ** 20, isReserveLow: () => false },
): ConnectionBudget {
  return new ConnectionBudget({ memory, scheduler, creditBytes: 4 * 2 ** 20, onCancelled: () => {} })
}
