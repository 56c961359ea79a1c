/** `ringcache init`: writes the configuration of a cluster on this machine. */

import { writeFile } from 'node:fs/promises'
import { basename, parse, resolve } from 'node:path'
import { CacheError } from '../../kernel/errors.ts'
import { NODES_MAX } from '../../kernel/ids.ts'
import { balancedNodesMax, partitionCountFor } from '../../topology/placement/partition-count.ts'
import { wholeNumberUpTo } from '../arguments/whole-number.ts'
import { Command } from '../command.ts'
import { DEFAULT_CONFIG, withConfig } from '../launcher/command-line.ts'
import { shownText } from '../terminal/shown-text.ts'

interface InitOptions {
  readonly config: string
  readonly nodes: number
  readonly port: number
}

/**
 * The distance between a node's main port and its HTTP port. The two port ranges do not overlap even in the largest
 * cluster.
 */
const HTTP_OFFSET = NODES_MAX
const PORT_MAX = 65_535 - HTTP_OFFSET - NODES_MAX
const NAME_LENGTH_MAX = 64

export function initCommand(): Command {
  return new Command('init')
    .description('Write the configuration of a cluster on this machine. An existing file is never replaced.')
    .example('', '--nodes 5 --port 8401')
    .option('-n, --nodes <count>', 'number of nodes', wholeNumberUpTo(NODES_MAX), 3)
    .option(
      '-p, --port <port>',
      `port of the first node; its HTTP port is ${HTTP_OFFSET} higher`,
      wholeNumberUpTo(PORT_MAX),
      7401,
    )
    .option('-c, --config <file>', 'file to write', DEFAULT_CONFIG)
    .action(async (options: InitOptions) => {
      const { config, nodes } = options
      await writeFile(config, configText(options), { flag: 'wx' }).catch((cause: NodeJS.ErrnoException) => {
        const reason =
          cause.code === 'EEXIST'
            ? 'already exists: edit it, delete it, or name another file with --config'
            : `cannot be written (${cause.message}): name another file with --config`
        throw new CacheError('CONFIGURATION', `${config} ${reason}`, { cause })
      })
      console.log(`Wrote ${shownText(config)} with ${nodes === 1 ? '1 node' : `${nodes} nodes`}.
The nodes keep their files in data/ and .ringcache/ next to it. Exclude both from version control.

Next: ${shownText(withConfig('npx ringcache up', config))}`)
    })
}

/**
 * Derives the cluster's name from the configuration's folder and file name, so that clusters on one machine get
 * different names.
 */
function clusterNameOf(config: string): string {
  const { dir, base, name } = parse(resolve(config))
  const words = `${basename(dir)} ${base === DEFAULT_CONFIG ? '' : name}`.match(/[A-Za-z0-9]+/g)
  return words?.join('-').slice(0, NAME_LENGTH_MAX) ?? 'ringcache'
}

function configText({ config, nodes, port }: InitOptions): string {
  // If the configuration file has a non-default name, include that name in the data directories. Two clusters that are
  // configured in one folder must not share their data directories.
  const { base, name } = parse(config)
  const dataDir = (id: string): string =>
    base === DEFAULT_CONFIG ? '' : `, dataDir: ${JSON.stringify(`data/${name}/${id}`)}`
  const lines = Array.from(
    { length: nodes },
    (_, i) =>
      `  - { id: node${i + 1}, address: '127.0.0.1:${port + i}', http: '127.0.0.1:${port + HTTP_OFFSET + i}'${dataDir(`node${i + 1}`)} }`,
  )
  const partitionCount = partitionCountFor(nodes)
  return `# A cluster on this machine: \`ringcache up\` runs it.
# Every option, its range and its default: node_modules/ringcache/docs/reference/configuration.md

# Commands refuse a cluster with another name.
name: '${clusterNameOf(config)}'

# Clients connect to \`address\`. The \`http\` port has the dashboard, /metrics, /healthz and /readyz.
nodes:
${lines.join('\n')}

# ${partitionCount} partitions spread the keys evenly over up to ${Math.min(balancedNodesMax(partitionCount), NODES_MAX)} nodes. The number is fixed when the cluster first starts.
replication:
  partitions: ${partitionCount}

# What one node may use, including the copies that it holds for others.
memory:
  limit: 1gb

# The nodes save their entries at this interval and when they stop, and load them when they start.
snapshots:
  interval: 5m

# Each region has its own size limit, time to live and eviction policy.
regions:
  default: {}
  sessions: { size: 64mb, ttl: 30m }
  # After a crash of most or all nodes, entries that may be outdated are removed, except where an old value is better than none.
  counters: { keepAfterLoss: true }
`
}
