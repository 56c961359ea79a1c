/** `ringcache start`: runs one node of a cluster in this process until it is stopped. */

import { inspect } from 'node:util'
import { optimizeSooner, sizeHeapForNode } from '../../adapters/process/v8-tuning.ts'
import { systemScheduler } from '../../adapters/system/scheduler.ts'
import { CacheError } from '../../kernel/errors.ts'
import { Command } from '../command.ts'
import { NodeRun } from '../node-run.ts'
import { report } from '../terminal/output.ts'

export function startCommand(): Command {
  return new Command('start')
    .description(
      'Run one node of a cluster in the foreground. SIGTERM, SIGINT, SIGHUP, SIGQUIT or SIGUSR2 stops the node gracefully.',
    )
    .example('--config cluster.yaml --node node1')
    .requiredOption('-n, --node <id>', 'id of this node in the configuration')
    .option('-c, --config <file>', 'configuration file of the cluster', 'cluster.yaml')
    .action(async ({ node: nodeId, config }: { node: string; config: string }) => {
      sizeHeapForNode()
      // Import the node's code only here, so that the other commands do not pay for its long load time.
      const { CacheNode } = await import('../../node/cache-node.ts')
      optimizeSooner()
      const run = new NodeRun({
        start: () => CacheNode.start({ config, nodeId }),
        scheduler: systemScheduler,
        exit: (code) => process.exit(code),
        report: (error) => report(reasonOf(error)),
      })
      process.on('SIGTERM', run.stop).on('SIGINT', run.stop)
      await run.run()
    })
}

/** Formats an error for the operator. The stack trace is included only for errors that indicate a bug. */
function reasonOf(error: unknown): string {
  if (typeof error === 'string') return error
  return error instanceof CacheError && error.code !== 'INTERNAL' ? error.message : inspect(error)
}
