/**
 * Code shared by scripts/start.mjs and scripts/cluster.mjs. The actual work is done by src/cli/launcher, whose compiled
 * code is imported from dist.
 */

import fs from 'node:fs'
import path from 'node:path'
import { pathToFileURL } from 'node:url'
import { Command, Option } from 'commander'
import { root } from './prepare.mjs'

const CONFIG = path.join(root, 'cluster.yaml')

const { wholeNumberUpTo } = await importBuilt('cli/arguments/whole-number.js')
const { exitCodeOf } = await importBuilt('cli/exit-codes.js')
const { withConfig } = await importBuilt('cli/launcher/command-line.js')
const { LocalCluster } = await importBuilt('cli/launcher/local-cluster.js')
const { NODES_MAX } = await importBuilt('config/schema.js')
const { CacheError } = await importBuilt('kernel/errors.js')

export function importBuilt(name) {
  const file = path.join(root, 'dist', name)
  if (fs.existsSync(file)) return import(pathToFileURL(file).href)
  console.error(`${path.relative(process.cwd(), file)} is missing: run \`npm run build\` first.`)
  process.exit(1)
}

export function launcherCommand(name) {
  return new Command(name)
    .addOption(new Option('-c, --config <file>', 'configuration file').default(CONFIG, 'cluster.yaml'))
    .option('-n, --nodes <count>', 'run this many nodes, on consecutive ports', wholeNumberUpTo(NODES_MAX))
    .configureHelp({ showGlobalOptions: true, helpWidth: Math.min(process.stdout.columns || 80, 80) })
}

export function load({ config, nodes }) {
  return LocalCluster.load(config, nodes)
}

/** Returns the command with which a user can run scripts/cluster.mjs on the same cluster. */
export function launcherFor({ config, nodes }) {
  const command = withConfig('node scripts/cluster.mjs', path.resolve(config), CONFIG)
  return nodes === undefined ? command : `${command} --nodes ${nodes}`
}

/** Runs the command-line program. Errors that the user can fix are printed without a stack trace. */
export async function run(program) {
  try {
    await program.parseAsync()
  } catch (error) {
    if (!(error instanceof CacheError)) throw error
    console.error(error.message)
    process.exitCode = exitCodeOf(error.code)
  }
}
