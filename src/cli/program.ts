/** All commands of `ringcache`, and the exit codes of failed ones (exit-codes.ts). */

import { readFileSync } from 'node:fs'
import { CacheError, invalidArgument } from '../kernel/errors.ts'
import { Command } from './command.ts'
import { exitCodeOf } from './exit-codes.ts'
import { report } from './terminal/output.ts'

const { version } = JSON.parse(readFileSync(new URL('../../package.json', import.meta.url), 'utf8')) as {
  version: string
}

// Each import on demand divides the bundle further, and a node's start loads the parts one by one. So commands that need
// the same modules share one.
const adminCommands = () => import('./commands/admin-commands.ts')
const dataCommands = () => import('./commands/data-commands.ts')

/** In the order of the help. */
const COMMANDS: Readonly<Record<string, () => Promise<Command>>> = {
  init: async () => (await import('./commands/init.ts')).initCommand(),
  up: async () => (await import('./commands/up.ts')).upCommand(),
  down: async () => (await import('./commands/up.ts')).downCommand(),
  start: async () => (await import('./commands/start.ts')).startCommand(),
  proxy: async () => (await import('./commands/proxy.ts')).proxyCommand(),
  status: async () => (await adminCommands()).statusCommand(),
  health: async () => (await import('./commands/health.ts')).healthCommand(),
  cluster: async () => (await adminCommands()).clusterCommand(),
  cert: async () => (await import('./commands/cert/cert.ts')).certCommand(),
  token: async () => (await import('./commands/token.ts')).tokenCommand(),
  auth: async () => (await adminCommands()).authCommand(),
  node: async () => (await adminCommands()).nodeCommand(),
  region: async () => (await adminCommands()).regionCommand(),
  group: async () => (await adminCommands()).groupCommand(),
  site: async () => (await import('./commands/site/site.ts')).siteCommand(),
  key: async () => (await dataCommands()).keyCommand(),
  tag: async () => (await dataCommands()).tagCommand(),
  slow: async () => (await adminCommands()).slowCommand(),
  client: async () => (await adminCommands()).clientCommand(),
  lock: async () => (await dataCommands()).lockCommand(),
  message: async () => (await dataCommands()).messageCommand(),
  store: async () => (await dataCommands()).storeCommand(),
  backup: async () => (await import('./commands/backup/backup.ts')).backupCommand(),
  jobs: async () => (await adminCommands()).jobsCommand(),
  events: async () => (await adminCommands()).eventsCommand(),
  alert: async () => (await adminCommands()).alertCommand(),
  access: async () => (await adminCommands()).accessCommand(),
  audit: async () => (await adminCommands()).auditCommand(),
  metrics: async () => (await adminCommands()).metricsCommand(),
}

/** Builds the command tree. If `name` is a command, only that one is loaded; help and misspelt names need all. */
export async function createProgram(name = ''): Promise<Command> {
  const program = new Command('ringcache')
    .description('Run and administer ringcache, a distributed, replicated in-memory cache.')
    .version(version, '-V, --version', 'show the version')
    .example(
      'init',
      'up --detach',
      'start --config cluster.yaml --node node1',
      'status',
      'key get user:1',
      'region create sessions --ttl 30m',
    )
  const only = Object.hasOwn(COMMANDS, name) ? COMMANDS[name] : undefined
  const loaders = only === undefined ? Object.values(COMMANDS) : [only]
  for (const command of await Promise.all(loaders.map((load) => load()))) program.addCommand(command)
  return program
}

/** Runs a command. @param given what follows `ringcache` */
export async function run(given: readonly string[]): Promise<void> {
  // `snapshot` is the deprecated name of `backup`.
  const nameAt = given[0] === 'help' ? 1 : 0
  const args = given[nameAt] === 'snapshot' ? given.with(nameAt, 'backup') : given
  const [name = '', ...options] = args
  const program = await createProgram(name)
  try {
    refuseSecrets(name, options)
    await program.parseAsync(args, { from: 'user' })
  } catch (error) {
    if (!(error instanceof CacheError)) throw error
    report(error.message)
    process.exitCode = exitCodeOf(error.code)
    // A process manager may have loaded code that keeps the process alive, and would show the node as running.
    if (name === 'start') process.exit()
  }
}

/** Other users of the machine can read a command line. The fencing token of a lock is no secret. */
function refuseSecrets(command: string, options: readonly string[]): void {
  const end = options.indexOf('--')
  const found = options
    .slice(0, end < 0 ? undefined : end)
    .find((one) => /^--(token|password)(=|$)/.test(one))
  if (found === undefined || command === 'lock') return
  throw invalidArgument(
    'do not pass a token on the command line, where other users can read it: set RINGCACHE_TOKEN, or set RINGCACHE_TOKEN_FILE to the path of a file that contains it',
  )
}
