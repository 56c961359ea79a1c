/** Generates docs/reference/commands.md from the command tree, so that the reference and `--help` always agree. */

import type { Option } from 'commander'
import { COMMON_OPTIONS, type Command } from '../../src/cli/command.ts'
import { EXIT } from '../../src/cli/exit-codes.ts'
import { createProgram } from '../../src/cli/program.ts'

const program = await createProgram()
const help = program.createHelp()

/** Returns the full text of docs/reference/commands.md. */
export function commandsDoc(): string {
  const commands = program.commands.flatMap(leavesOf)
  const common =
    commands.map(({ options }) => options.filter(isCommon)).find((options) => options.length > 0) ?? []
  const local = program.commands.filter(
    (group) => !leavesOf(group).some(({ options }) => options.some(isCommon)),
  )
  return `# Commands

<!-- Written by \`npm run docs\` from src/cli and scripts/docs/commands.ts. Edit it there. -->

The \`ringcache\` command runs and administers a cluster. In a checkout, run it as \`node dist/cli/main.js\`. Add \`--help\` to any
command to see its options and examples.

${program.commands.map((group) => `[${group.name()}](#${group.commands.length > 0 ? '' : 'ringcache-'}${group.name()})`).join(' · ')}

## Connecting to a cluster

A command can use any node of the cluster. It takes the addresses from the first of these sources that is present:

1. the \`--address\` option
2. the \`RINGCACHE_ADDRESS\` environment variable
3. the nodes in the configuration file (\`--config\`, by default \`cluster.yaml\`)
4. \`127.0.0.1:7401\`

If the addresses come from a configuration that has a \`name\`, a command refuses a cluster with another name. It also does so
if you pass \`--config\` while \`RINGCACHE_ADDRESS\` is set. \`health\` does not check the name.

Commands that read or write entries connect to the primary of each key, so they must be able to reach every node at its
configured address or at one in \`--address\`. [admin.proto](../../proto/admin.proto) defines the gRPC calls behind the administrative commands.
You can safely repeat an administrative command, because it does not change what is already in the requested state.

All commands except ${new Intl.ListFormat('en-GB').format(local.map((group) => `\`${group.name()}\``))} accept these options:

${common.map(optionItem).join('\n')}

## Environment variables

| variable | meaning |
| --- | --- |
| \`RINGCACHE_ADDRESS\` | Node addresses, separated by commas. |
| \`RINGCACHE_TOKEN\`, \`RINGCACHE_TOKEN_FILE\` | A token, or the path of a file that contains one. Tokens are not accepted as options. |
| \`RINGCACHE_CA\`, \`RINGCACHE_CERT\`, \`RINGCACHE_KEY\` | The CA certificate, the client certificate and its key. If none is set and the configuration has a \`tls\` section, commands use the \`admin\` certificate that \`ringcache cert init\` created. |
| \`RINGCACHE_ENCRYPTION_KEYS\` | The encryption keys, unless \`--encryption-keys\` names a file. |
| \`RINGCACHE_DIRECT\` | \`off\` switches off the [direct path](deployment.md#the-direct-path), in commands, nodes and applications. |
| \`RINGCACHE_SECRET\` | The secret that the nodes share, unless \`auth.secret\` is set. |

## Exit codes

| code | meaning |
| --- | --- |
| ${EXIT.done} | The command succeeded. |
| ${EXIT.usage} | The usage, the configuration or an argument is invalid. |
| ${EXIT.unreachable} | No node answered, or the cluster is still starting. Commands that query all nodes also use this code if one node did not answer. |
| ${EXIT.failed} | The command failed. |
| ${EXIT.unsafe} | \`cluster safe\`, \`cluster check\` or \`audit verify\` found a problem. |

## Commands that wait

A command that waits says what it waits for on standard error, unless the output is JSON. It goes on while the work advances, and
[ends with an error](admin.md#waiting) if it does not. \`cluster safe --wait\` then exits with code ${EXIT.unsafe}.

\`up\` waits until calls succeed. It gives up after two minutes without progress while a node does not listen or finds no majority,
and otherwise after 15 minutes. It then stops the nodes that it has started. If partitions wait for \`cluster recover\`, the nodes keep
running: \`up --detach\` exits with code ${EXIT.unreachable}, and \`up\` waits for the recovery.

A node that does not serve after five seconds logs the reason as \`the node does not serve\`, and \`up\` prints it. \`up\` ends at once if a node cannot come to serve:

| cause | exit code | the nodes that \`up\` has started |
|---|---|---|
| The process was decommissioned, removed or replaced. | 3 | keep running with \`--detach\` |
| The other nodes refuse it, because its secret or its cluster differs. | 1 | are stopped |
| It runs at another address than the configuration now gives it. | 1 | are stopped |
| Too many voters have lost their data directories. | 2, as for other recoveries | keep running |

\`down\` gives each node \`snapshots.stopTimeout\` and 30 s more. After that it kills a node that has written nothing to its snapshot for 30 s.
It kills a node without snapshots after 10 s.
It exits with code ${EXIT.failed} if a node was killed, died while it stopped, or could not save its snapshot.

## Input and output

Durations and sizes are written as in \`cluster.yaml\`: \`250ms\`, \`30s\`, \`1.5h\`, \`7d\` and \`512kb\`, \`64mb\`, \`2gb\`. On the command line, a bare number means
milliseconds or bytes. A duration below 1000 needs a unit, because it was probably meant in seconds.

Values and messages are JSON. Other types use the notation of exports, such as \`{"$date":"2026-01-31T12:00:00Z"}\`. An integer
beyond 2^53 is rejected unless you write it as \`{"$bigint":"…"}\`.

Use \`--output json\` in scripts. On a terminal, a table that is too wide drops the columns that contain only usual values, and then
wraps long cells. Pipes and files get all columns, with one line per row. Control characters in keys, values and names are printed
as JSON escapes, such as \`\\u001b\`.

${sections().join('\n\n')}
`
}

/**
 * Returns the Markdown sections for all commands. Commands without subcommands share the first section, and each
 * command group gets a section of its own.
 */
function sections(): string[] {
  const singles = program.commands.filter(({ commands }) => commands.length === 0)
  const groups = program.commands.filter(({ commands }) => commands.length > 0)
  return [
    '## Basics',
    ...singles.map(commandSection),
    ...groups.flatMap((group) => [`## ${group.name()}`, ...leavesOf(group).map(commandSection)]),
  ]
}

function commandSection(command: Command): string {
  const items = [
    ...command.registeredArguments.map((argument) => {
      const name = `${argument.name()}${argument.variadic ? '...' : ''}`
      return item(argument.required ? `<${name}>` : `[${name}]`, help.argumentDescription(argument))
    }),
    ...command.options.filter((option) => !isCommon(option)).map(optionItem),
  ]
  const examples = ['```sh', ...command.examples, '```'].join('\n')
  return [`### ${command.fullName}`, command.description(), examples, items.join('\n')].join('\n\n').trimEnd()
}

function optionItem(option: Option): string {
  return item(option.flags, help.optionDescription(option))
}

function item(term: string, description: string): string {
  return `- \`${term}\`: ${description.replace(/[*\\[]/g, '\\$&')}`
}

function leavesOf(command: Command): Command[] {
  return command.commands.length === 0 ? [command] : command.commands.flatMap(leavesOf)
}

function isCommon(option: Option): boolean {
  return option.helpGroupHeading === COMMON_OPTIONS
}
