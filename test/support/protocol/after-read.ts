import type { SimulatedHost } from '../../../src/testing/simulated-host.ts'

/**
 * Gives a simulated host the method `tryAfterRead`, which runs a task right after the current socket read, as on a
 * lightly loaded real node. Such tasks run before the tasks of `endOfTurn`.
 */
export function runTasksAfterReads(host: SimulatedHost): void {
  const receive = host.receive.bind(host)
  let accepted: (() => void)[] | undefined
  host.receive = (read) =>
    receive(() => {
      const { life } = host
      const tasks: (() => void)[] = []
      accepted = tasks
      try {
        read()
      } finally {
        accepted = undefined
      }
      for (const task of tasks) if (host.life === life) task()
    })
  Object.assign(host, { tryAfterRead: (task: () => void) => accepted?.push(task) !== undefined })
}
