/** Defines all commands of `ringcache`, and turns their errors into exit codes (exit-codes.ts). */

import { readFileSync } from 'node:fs'
import { CacheError, invalidArgument } from '../kernel/errors.ts'
import { Command } from './command.ts'
import { exitCodeOf } from './exit-codes.ts'
import { report } from './terminal/output.ts'

const { version } = JSON.parse(readFileSync(new URL('../../package.json', import.meta.url), 'utf8')) as {
  version: string
}

// Commands that need the same modules share one dynamic import. Each additional dynamic import splits the bundle into
// more chunks, which a starting node must load one by one.
const adminCommands = () => import('./commands/admin-commands.ts')
const dataCommands = () => import('./commands/data-commands.ts')

/** The commands under their headings, in the order of the help. */
const COMMANDS: Readonly<Record<string, Readonly<Record<string, () => Promise<Command>>>>> = {
  'Run nodes:': {
    init: async () => (await import('./commands/init.ts')).initCommand(),
    up: async () => (await import('./commands/up.ts')).upCommand(),
    down: async () => (await import('./commands/up.ts')).downCommand(),
    start: async () => (await import('./commands/start.ts')).startCommand(),
    proxy: async () => (await import('./commands/proxy.ts')).proxyCommand(),
  },
  'Monitor the cluster:': {
    status: async () => (await adminCommands()).statusCommand(),
    health: async () => (await import('./commands/health.ts')).healthCommand(),
    events: async () => (await adminCommands()).eventsCommand(),
    alert: async () => (await adminCommands()).alertCommand(),
    metrics: async () => (await adminCommands()).metricsCommand(),
    slow: async () => (await adminCommands()).slowCommand(),
    client: async () => (await adminCommands()).clientCommand(),
  },
  'Manage the cluster:': {
    cluster: async () => (await adminCommands()).clusterCommand(),
    node: async () => (await adminCommands()).nodeCommand(),
    region: async () => (await adminCommands()).regionCommand(),
    group: async () => (await adminCommands()).groupCommand(),
    site: async () => (await import('./commands/site/site.ts')).siteCommand(),
    backup: async () => (await import('./commands/backup/backup.ts')).backupCommand(),
    jobs: async () => (await adminCommands()).jobsCommand(),
  },
  'Work with data:': {
    key: async () => (await dataCommands()).keyCommand(),
    tag: async () => (await dataCommands()).tagCommand(),
    lock: async () => (await dataCommands()).lockCommand(),
    message: async () => (await dataCommands()).messageCommand(),
    store: async () => (await dataCommands()).storeCommand(),
  },
  'Secure the cluster:': {
    cert: async () => (await import('./commands/cert/cert.ts')).certCommand(),
    token: async () => (await import('./commands/token.ts')).tokenCommand(),
    auth: async () => (await adminCommands()).authCommand(),
    access: async () => (await adminCommands()).accessCommand(),
    audit: async () => (await adminCommands()).auditCommand(),
  },
}

/**
 * Builds the command tree. If `name` is a known command, only that command is loaded. Otherwise all commands are
 * loaded, for the help and for spelling suggestions.
 */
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
  const all = Object.entries(COMMANDS).flatMap(([heading, loaders]) =>
    Object.entries(loaders).map(([key, load]) => ({ key, heading, load })),
  )
  const named = all.filter(({ key }) => key === name)
  const loading = (named.length > 0 ? named : all).map(async ({ heading, load }) =>
    (await load()).helpGroup(heading),
  )
  for (const command of await Promise.all(loading)) program.addCommand(command)
  return program.commandsGroup('Get help:').helpCommand(true)
}

/**
 * Runs a command.
 * @param args the command-line arguments after `ringcache`
 */
export async function run(args: readonly string[]): Promise<void> {
  const [name = '', ...options] = args
  const program = await createProgram(name)
  try {
    refuseSecrets(name, options)
    suggestSubcommands(program, name === 'help' ? options[0] : name)
    await program.parseAsync(args, { from: 'user' })
  } catch (error) {
    if (!(error instanceof CacheError)) throw error
    report(error.message)
    process.exitCode = exitCodeOf(error.code)
    // Exit explicitly after a failed `start`. A process manager may have injected code that keeps the process alive,
    // and would then show the node as running.
    if (name === 'start') process.exit()
  }
}

/**
 * Rejects a subcommand that was typed without its parent command, and suggests the full command. Commander would
 * instead suggest a top-level command with a similar spelling.
 */
function suggestSubcommands(program: Command, name: string | undefined): void {
  const find = (command: Command): Command[] =>
    command.name() === name ? [command] : command.commands.flatMap(find)
  const found = program.commands.flatMap(find)
  if (found.length === 0 || found.some(({ parent }) => parent === program)) return
  const names = found.map(({ fullName }) => fullName)
  const suggestion =
    names.length === 1 ? `(Did you mean ${names[0]}?)` : ['Did you mean one of these?', ...names].join('\n  ')
  program.error(`error: unknown command '${name}'\n${suggestion}`)
}

/**
 * Rejects `--token` and `--password`, because other users of the machine can read the command line. The `lock` command
 * is exempt, because its fencing token is not a secret.
 */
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
