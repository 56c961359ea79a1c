/** `ringcache access`: shows and changes what callers may do, and says whether a role may do something. */

import { Command } from 'commander'
import type { AdminApi } from '../../wire/admin.ts'
import type { AccessRuleMessage } from '../../wire/admin-access.ts'
import { listed } from '../arguments/listed.ts'
import { type SharedOptions, withCluster, withSharedOptions } from '../connection/connection.ts'
import { EXIT } from '../exit-codes.ts'
import { print } from '../terminal/output.ts'
import { shownText } from '../terminal/shown-text.ts'
import { table } from '../terminal/table.ts'

interface RuleOptions extends SharedOptions {
  readonly role: readonly string[]
  readonly may?: readonly string[]
  readonly region?: readonly string[]
  readonly channel?: readonly string[]
}

interface DenyOptions extends RuleOptions {
  readonly open?: boolean
}

interface TestOptions extends SharedOptions {
  readonly region: string
  readonly channel?: boolean
}

const ALL = ['read', 'write', 'delete', 'admin', 'monitor']

export function accessCommand(): Command {
  return new Command('access')
    .description('Show and change what callers may do.')
    .addCommand(listCommand())
    .addCommand(allowCommand())
    .addCommand(denyCommand())
    .addCommand(testCommand())
}

function listCommand(): Command {
  return withSharedOptions(new Command('list'))
    .description('List the rules. What none allows is refused; without rules every caller may do everything.')
    .action((options: SharedOptions) =>
      withCluster(options, async (api) => {
        const { rules } = await api.listAccess({})
        print(options, rules, () => ruleTable(rules))
        await warnOfRegions(
          api,
          rules.flatMap(({ regions }) => regions),
        )
      }),
    )
}

function allowCommand(): Command {
  return withRuleOptions(new Command('allow'))
    .description('Give permissions to roles. Holds at once, for open connections, too.')
    .requiredOption('--may <permission,...>', `what is allowed: ${ALL.join(', ')}`, listed)
    .action((pattern: string | undefined, options: RuleOptions) =>
      withCluster(options, async (api) => {
        const { rules } = await api.changeAccess({
          action: 'ALLOW',
          rule: ruleOf(pattern, options),
          open: false,
        })
        print(options, rules, () => ruleTable(rules))
        await warnOfRegions(api, options.region ?? [])
      }),
    )
}

function denyCommand(): Command {
  return withRuleOptions(new Command('deny'))
    .description(
      'Take permissions that a rule gives to roles. Other rules may still give them: see `access test`.',
    )
    .option('--may <permission,...>', 'what is taken (default: all)', listed)
    .option('--open', 'even if no rule is left, so that every caller may do everything')
    .action((pattern: string | undefined, options: DenyOptions) =>
      withCluster(options, async (api) => {
        const rule = ruleOf(pattern, options)
        const { rules } = await api.changeAccess({ action: 'DENY', rule, open: options.open === true })
        print(options, rules, () => ruleTable(rules))
      }),
    )
}

function testCommand(): Command {
  return withSharedOptions(new Command('test'))
    .description('Say whether a role may do something, and by which rule. Exit code 3: it may not.')
    .argument('<role>')
    .argument('<permission>', ALL.join(', '))
    .argument('[key]', 'a key; none for admin and monitor')
    .option('--region <name>', 'region of the key', 'default')
    .option('--channel', 'the key is a channel')
    .action((role: string, permission: string, name: string | undefined, options: TestOptions) =>
      withCluster(options, async (api) => {
        const { region, channel: isChannel = false } = options
        const answer = await api.testAccess({ role, permission, region, name: name ?? '', isChannel })
        print(options, answer, () => {
          const rule = answer.rule ?? undefined
          const verdict = `${answer.allowed ? 'yes' : 'no'}: ${answer.reason}`
          return rule === undefined ? verdict : `${verdict}\n${ruleTable([rule])}`
        })
        if (!answer.allowed) process.exitCode = EXIT.failed
      }),
    )
}

function withRuleOptions(command: Command): Command {
  return withSharedOptions(command)
    .argument('[pattern]', 'a key, or the beginning of keys and *, such as "user:*"; * for all')
    .requiredOption('--role <name,...>', 'roles that the rule is for', listed)
    .option('--region <name,...>', 'only in these regions', listed)
    .option('--channel <pattern,...>', 'channels of messages: read subscribes, write publishes', listed)
}

async function warnOfRegions(api: Pick<AdminApi, 'listRegions'>, names: readonly string[]): Promise<void> {
  if (names.length === 0) return
  // The command has done its work, and a new rule may have taken the right to ask.
  const known = await api.listRegions({}).catch(() => undefined)
  for (const name of new Set(names))
    if (known?.regions.every((region) => region.name !== name) === true)
      console.error(
        `warning: a rule names the region ${shownText(name)}, which does not exist: \`ringcache region list\` shows those that do`,
      )
}

function ruleOf(pattern: string | undefined, options: RuleOptions): AccessRuleMessage {
  const { role: roles, region: regions = [], channel: channels = [], may: permissions = ALL } = options
  return { pattern: pattern ?? '', regions, channels, permissions, roles }
}

function ruleTable(rules: readonly AccessRuleMessage[]): string {
  if (rules.length === 0) return 'there are no rules: every caller may do everything'
  const shown = (names: readonly string[], none: string): string =>
    names.length === 0 ? none : names.map(shownText).join(', ')
  return table(
    ['ROLES', 'MAY', 'KEYS', { title: 'REGIONS', usual: 'all' }, { title: 'CHANNELS', usual: 'none' }],
    rules.map(({ pattern, regions, channels, permissions, roles }) => [
      shown(roles, ''),
      permissions.join(', '),
      pattern === '' ? 'none' : shownText(pattern),
      shown(regions, 'all'),
      shown(channels, 'none'),
    ]),
  )
}
