/** `ringcache access`: shows and changes what callers may do, and says whether a role may do something. */

import { PERMISSIONS } from '../../security/access.ts'
import type { AccessRuleMessage, AdminApi } from '../../wire/services/admin.ts'
import { listed } from '../arguments/listed.ts'
import { Command } from '../command.ts'
import { ClusterCommand, type SharedOptions } from '../connection/connection.ts'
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

export function accessCommand(): Command {
  return new Command('access')
    .description('Manage the access rules.')
    .addCommand(listCommand())
    .addCommand(allowCommand())
    .addCommand(denyCommand())
    .addCommand(testCommand())
}

function listCommand(): Command {
  return new ClusterCommand('list')
    .description(
      'List the access rules. Anything that no rule allows is denied. If there are no rules, every caller has full access.',
    )
    .adminAction(async (api, options) => {
      const { rules } = await api.listAccess({})
      print(options, rules, () => ruleTable(rules))
      await warnOfRegions(
        api,
        rules.flatMap(({ regions }) => regions),
      )
    })
}

function allowCommand(): Command {
  return ruleCommand('allow')
    .description('Grant permissions to roles. The change applies immediately, also to open connections.')
    .example("'cart:*' --role web --may read,write", '--role ops --may monitor')
    .requiredOption('--may <permission,...>', `permissions to grant: ${PERMISSIONS.join(', ')}`, listed)
    .adminAction(async (api, options: RuleOptions, pattern: string | undefined) => {
      const { rules } = await api.changeAccess({
        action: 'ALLOW',
        rule: ruleOf(pattern, options),
        open: false,
      })
      print(options, rules, () => ruleTable(rules))
      await warnOfRegions(api, options.region ?? [])
    })
}

function denyCommand(): Command {
  return ruleCommand('deny')
    .description(
      'Remove permissions from a rule. Other rules may still grant them: check with `ringcache access test`.',
    )
    .example("'cart:*' --role web --may write")
    .option('--may <permission,...>', 'permissions to remove (default: all)', listed)
    .option('--open', 'allow removing the last rule, which gives every caller full access')
    .adminAction(async (api, options: DenyOptions, pattern: string | undefined) => {
      const rule = ruleOf(pattern, options)
      const { rules } = await api.changeAccess({ action: 'DENY', rule, open: options.open === true })
      print(options, rules, () => ruleTable(rules))
    })
}

function testCommand(): Command {
  return new ClusterCommand('test')
    .description(
      'Check whether a role has a permission. The command shows the rule that grants it, and exits with code 3 if access is denied.',
    )
    .example('web write cart:1')
    .argument('<role>', 'role to check')
    .argument('<permission>', `one of ${PERMISSIONS.join(', ')}`)
    .argument('[key]', 'key to check; omit it for admin and monitor')
    .option('--region <name>', 'region of the key', 'default')
    .option('--channel', 'treat the key as a channel name')
    .adminAction(
      async (api, options: TestOptions, role: string, permission: string, name: string | undefined) => {
        const { region, channel: isChannel = false } = options
        const answer = await api.testAccess({ role, permission, region, name: name ?? '', isChannel })
        print(options, answer, () => {
          const rule = answer.rule ?? undefined
          const verdict = `${answer.allowed ? 'yes' : 'no'}: ${answer.reason}`
          return rule === undefined ? verdict : `${verdict}\n${ruleTable([rule])}`
        })
        if (!answer.allowed) process.exitCode = EXIT.failed
      },
    )
}

function ruleCommand(name: string): ClusterCommand {
  return new ClusterCommand(name)
    .argument('[pattern]', "a key, a prefix such as 'user:*', or '*' for all keys")
    .requiredOption('--role <name,...>', 'roles that the rule applies to', listed)
    .option('--region <name,...>', 'limit the rule to these regions', listed)
    .option(
      '--channel <pattern,...>',
      'message channels; read allows subscribing and write allows publishing',
      listed,
    )
}

async function warnOfRegions(api: Pick<AdminApi, 'listRegions'>, names: readonly string[]): Promise<void> {
  if (names.length === 0) return
  // Ignore a failure to list the regions, which are needed only for a warning. The new access rule may even have taken
  // away the caller's permission to list them.
  const known = await api.listRegions({}).catch(() => undefined)
  for (const name of new Set(names))
    if (known?.regions.every((region) => region.name !== name) === true)
      console.error(
        `warning: a rule names the region ${shownText(name)}, which does not exist: \`ringcache region list\` shows the existing regions`,
      )
}

function ruleOf(pattern: string | undefined, options: RuleOptions): AccessRuleMessage {
  const {
    role: roles,
    region: regions = [],
    channel: channels = [],
    may: permissions = PERMISSIONS,
  } = options
  return { pattern: pattern ?? '', regions, channels, permissions, roles }
}

function ruleTable(rules: readonly AccessRuleMessage[]): string {
  if (rules.length === 0) return 'there are no rules: every caller has full access'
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
