/**
 * The launcher: runs the nodes of a configuration as background processes on this machine.
 *
 *   node scripts/cluster.mjs up | down | status | logs [node] | kill <node> | restart <node> | restart --all
 *
 * Options of all commands: `--config FILE` (default cluster.yaml) and `--nodes N`, to run another number of nodes than
 * the file has. Exit codes: 0 success, 1 wrong usage or configuration, 3 a node does not serve.
 */

import fs from 'node:fs'
import type { Command } from 'commander'
import type { LocalCluster, LocalNode } from '../src/cli/launcher/local-cluster.ts'
import type { NodeProcess } from '../src/cli/launcher/node-process.ts'
import { importBuilt, launcherCommand, load, run } from './launcher.ts'

const { wholeNumber } = await importBuilt('cli/arguments/whole-number.js')
const { stateOf, stopCluster } = await importBuilt('cli/launcher/local-cluster.js')
const { stateTable } = await importBuilt('cli/launcher/reports.js')
const { invalidArgument } = await importBuilt('kernel/errors.js')

const program = launcherCommand('node scripts/cluster.mjs')
  .description('Run the nodes of a cluster as background processes on this machine.')
  .addHelpText('after', '\nExample:\n  node scripts/cluster.mjs up')

command('up', 'Start the stopped nodes and wait until all are ready.', '--nodes 5').action(async () => {
  const cluster = await load(program.opts())
  const states = await Promise.all(cluster.nodes.map(stateOf))
  const own = cluster.nodes.filter((_, i) => states[i] !== 'foreign')
  await cluster.start(false, undefined, own)
  await printStatus(cluster)
})

command('down', 'Stop all nodes.').action(async () => {
  console.log(`${await stopCluster(program.getOptionValue('config'))} nodes stopped`)
})

command('status', 'Show the state of each node. The exit code is 3 if a node is not serving.').action(
  async () => {
    process.exitCode = (await printStatus(await load(program.opts()))) ? 0 : 3
  },
)

command('logs [node]', 'Show the last lines of the logs.', 'node1 --follow')
  .option('-l, --lines <count>', 'lines per node', wholeNumber, 20)
  .option('-f, --follow', 'print new lines until interrupted')
  .action(async (id, { lines, follow }) => {
    const cluster = await load(program.opts())
    const nodes = (id === undefined ? cluster.nodes : [find(cluster, id)]).map((node) => node.process)
    for (const node of nodes) print(node, nodes.length > 1, node.lastLines(lines))
    if (follow) for (const node of nodes) followLog(node, nodes.length > 1)
  })

command('kill <node>', 'Kill a node to simulate a crash.', 'node2').action(async (id) => {
  const node = find(await load(program.opts()), id).process
  if (node.pid() === undefined) throw invalidArgument(`${id} is not running.`)
  await node.kill()
  console.log(`${id} killed`)
})

command('restart [node]', 'Stop a node gracefully and start it again.', 'node2')
  .option('-a, --all', 'restart all nodes at once')
  .action(async (id, { all }) => {
    const cluster = await load(program.opts())
    if ((id === undefined) === (all === undefined))
      throw invalidArgument('Pass either the id of a node or --all.')
    const nodes = all ? cluster.nodes : [find(cluster, id)]
    await cluster.stop(nodes)
    await cluster.start(false, undefined, nodes)
    await printStatus(cluster)
  })

await run(program)

function command(usage: string, description: string, exampleArgs = ''): Command {
  const added = program.command(usage).description(description)
  const example = `${program.name()} ${added.name()} ${exampleArgs}`.trimEnd()
  return added.addHelpText('after', `\nExample:\n  ${example}`)
}

/** Prints a table with the state of each node, and returns whether all nodes are serving. */
async function printStatus(cluster: LocalCluster): Promise<boolean> {
  const states = await Promise.all(cluster.nodes.map(stateOf))
  console.log(stateTable(cluster, states))
  return states.every((state) => state === 'serving' || state === 'foreign')
}

function find(cluster: LocalCluster, id: string): LocalNode {
  const node = cluster.nodes.find((candidate) => candidate.id === id)
  if (node !== undefined) return node
  throw invalidArgument(
    `There is no node ${id}; use one of ${cluster.nodes.map((each) => each.id).join(', ')}.`,
  )
}

function print(node: NodeProcess, named: boolean, text: string): void {
  for (const line of text.split('\n')) console.log(named ? `${node.id} | ${line}` : line)
}

function followLog(node: NodeProcess, named: boolean): void {
  let at = fs.existsSync(node.logFile) ? fs.statSync(node.logFile).size : 0
  fs.watchFile(node.logFile, { interval: 200 }, ({ size }) => {
    if (size < at) at = 0
    if (size === at) return
    const bytes = Buffer.alloc(size - at)
    const file = fs.openSync(node.logFile, 'r')
    fs.readSync(file, bytes, 0, bytes.length, at)
    fs.closeSync(file)
    at = size
    print(node, named, bytes.toString().trimEnd())
  })
}
