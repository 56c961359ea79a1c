/** `ringcache token`: static tokens. */

import { Command } from 'commander'
import { systemRandom } from '../../adapters/system/random.ts'
import { name as nameKind } from '../../config/kinds.ts'
import { CacheError } from '../../kernel/errors.ts'
import { hashOfToken, newToken } from '../../security/tokens.ts'
import { listed } from '../arguments/listed.ts'

interface CreateOptions {
  readonly role?: readonly string[]
}

export function tokenCommand(): Command {
  return new Command('token')
    .description('Create tokens for clients and operators.')
    .addCommand(
      new Command('create')
        .description(
          'Print a new token on standard output, and what belongs into cluster.yaml on standard error. Nothing keeps the token.',
        )
        .argument('<name>', 'who will use it')
        .option(
          '-r, --role <name,...>',
          'what the rules of access know it by; admin may do everything',
          listed,
        )
        .action(create),
    )
}

function create(name: string, { role = [] }: CreateOptions): void {
  for (const one of [name, ...role]) {
    if (nameKind.parse(one) === undefined)
      throw new CacheError(
        'INVALID_ARGUMENT',
        `${JSON.stringify(one)} is no name; allowed: ${nameKind.allowed}`,
      )
  }
  const token = newToken(systemRandom)
  // Without quotes, some names are numbers or truth values in YAML.
  const quoted = (one: string): string => `'${one}'`
  const lines = [`    - name: ${quoted(name)}`, `      hash: ${hashOfToken(token)}`]
  if (role.length > 0) lines.push(`      roles: [${role.map(quoted).join(', ')}]`)
  console.log(token)
  console.error(
    `
The token is shown this once.
1. Give it to the client in RINGCACHE_TOKEN. With TLS the client also needs RINGCACHE_CA, such as certs/ca.crt.
2. If the section \`tls\` has \`clients: required\`, write \`clients: certificate-or-token\` there, or give the client a certificate, too.
3. Add its hash to cluster.yaml, after the tokens that are there already, and restart the nodes one by one:

auth:
  tokens:
${lines.join('\n')}`,
  )
}
