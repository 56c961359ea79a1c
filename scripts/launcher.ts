/**
 * Code shared by scripts/start.ts and scripts/cluster-commands.ts. The actual work is done by src/cli/launcher, whose compiled
 * code is imported from dist.
 */

import fs from 'node:fs'
import path from 'node:path'
import { pathToFileURL } from 'node:url'
import { Command, Option } from 'commander'
import type { LocalCluster } from '../src/cli/launcher/local-cluster.ts'
import { root } from './manifest.ts'

export interface LauncherOptions {
  readonly config: string
  readonly nodes?: number
}

/** The modules of dist that the scripts use. */
interface Built {
  'cli/arguments/whole-number.js': typeof import('../src/cli/arguments/whole-number.ts')
  'cli/exit-codes.js': typeof import('../src/cli/exit-codes.ts')
  'cli/launcher/command-line.js': typeof import('../src/cli/launcher/command-line.ts')
  'cli/launcher/foreground.js': typeof import('../src/cli/launcher/foreground.ts')
  'cli/launcher/local-cluster.js': typeof import('../src/cli/launcher/local-cluster.ts')
  'cli/launcher/reports.js': typeof import('../src/cli/launcher/reports.ts')
  'kernel/ids.js': typeof import('../src/kernel/ids.ts')
  'kernel/errors.js': typeof import('../src/kernel/errors.ts')
}

const CONFIG = path.join(root, 'cluster.yaml')

const { wholeNumberUpTo } = await importBuilt('cli/arguments/whole-number.js')
const { exitCodeOf } = await importBuilt('cli/exit-codes.js')
const { withConfig } = await importBuilt('cli/launcher/command-line.js')
const { NODES_MAX } = await importBuilt('kernel/ids.js')
const { CacheError } = await importBuilt('kernel/errors.js')

export function importBuilt<Name extends keyof Built>(name: Name): Promise<Built[Name]> {
  const file = path.join(root, 'dist', name)
  if (fs.existsSync(file)) return import(pathToFileURL(file).href)
  console.error(`${path.relative(process.cwd(), file)} is missing: run \`npm run build\` first.`)
  process.exit(1)
}

export function launcherCommand(name: string): Command {
  return new Command(name)
    .addOption(new Option('-c, --config <file>', 'configuration file').default(CONFIG, 'cluster.yaml'))
    .option('-n, --nodes <count>', 'run this many nodes, on consecutive ports', wholeNumberUpTo(NODES_MAX))
    .configureHelp({ showGlobalOptions: true, helpWidth: Math.min(process.stdout.columns || 80, 80) })
}

export async function load({ config, nodes }: LauncherOptions): Promise<LocalCluster> {
  const { LocalCluster } = await importBuilt('cli/launcher/local-cluster.js')
  return LocalCluster.load(config, nodes)
}

/** Returns the command with which a user can run scripts/cluster.mjs on the same cluster. */
export function launcherFor({ config, nodes }: LauncherOptions): string {
  const command = withConfig('node scripts/cluster.mjs', path.resolve(config))
  return nodes === undefined ? command : `${command} --nodes ${nodes}`
}

/** Runs the command-line program. Errors that the user can fix are printed without a stack trace. */
export async function run(program: Command): Promise<void> {
  try {
    await program.parseAsync()
  } catch (error) {
    if (!(error instanceof CacheError)) throw error
    console.error(error.message)
    process.exitCode = exitCodeOf(error.code)
  }
}
