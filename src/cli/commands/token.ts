/** `ringcache token`: creates static authentication tokens. */

import { systemRandom } from '../../adapters/system/random.ts'
import { name as nameKind } from '../../config/kinds.ts'
import { invalidArgument } from '../../kernel/errors.ts'
import { hashOfToken, newToken } from '../../security/tokens.ts'
import { listed } from '../arguments/listed.ts'
import { Command } from '../command.ts'

interface CreateOptions {
  readonly role?: readonly string[]
}

export function tokenCommand(): Command {
  return new Command('token')
    .description('Create tokens for clients and operators.')
    .addCommand(
      new Command('create')
        .description(
          'Create a static token. The command prints the token to stdout and the lines for cluster.yaml to stderr. The token is not stored anywhere.',
        )
        .example('my-application --role web')
        .argument('<name>', 'name of the client or operator')
        .option('-r, --role <name,...>', 'roles for the access rules; the admin role has full access', listed)
        .action(create),
    )
}

function create(name: string, { role = [] }: CreateOptions): void {
  for (const one of [name, ...role]) {
    if (nameKind.parse(one) === undefined)
      throw invalidArgument(`${JSON.stringify(one)} is not a valid name; allowed: ${nameKind.allowed}`)
  }
  const token = newToken(systemRandom)
  // Quote the names, because YAML would read some unquoted names as numbers or booleans.
  const quoted = (one: string): string => `'${one}'`
  const lines = [`    - name: ${quoted(name)}`, `      hash: ${hashOfToken(token)}`]
  if (role.length > 0) lines.push(`      roles: [${role.map(quoted).join(', ')}]`)
  console.log(token)
  console.error(
    `
The token is shown only once.
1. Give it to the client in RINGCACHE_TOKEN. With TLS the client also needs RINGCACHE_CA, such as certs/ca.crt.
2. If the \`tls\` section has \`clients: required\`, change it to \`clients: certificate-or-token\`, or also give the client a certificate.
3. Add the token's hash to cluster.yaml, after any existing tokens, and restart the nodes one by one:

auth:
  tokens:
${lines.join('\n')}`,
  )
}
