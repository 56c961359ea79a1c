/** `ringcache cert`: creates a certificate authority for development, and issues node and client certificates. */

import { hostname, networkInterfaces } from 'node:os'
import { relative } from 'node:path'
import { InvalidArgumentError, Option } from 'commander'
import { name as nameKind } from '../../../config/kinds.ts'
import { isWildcard } from '../../../kernel/address.ts'
import { CacheError } from '../../../kernel/errors.ts'
import { ADMIN_ROLE } from '../../../security/identity.ts'
import { listed } from '../../arguments/listed.ts'
import { wholeNumber } from '../../arguments/whole-number.ts'
import { Command } from '../../command.ts'
import { ADMIN } from '../../connection/tls.ts'
import { shownText } from '../../terminal/shown-text.ts'
import { CertificateStore, type Issued } from './certificate-store.ts'
import { type SecureConfig, secureConfig } from './secure-config.ts'

interface CertOptions {
  readonly config: string
  readonly days: number
  readonly force?: boolean
}

interface InitOptions extends CertOptions {
  readonly optional?: true
  readonly addsSection?: false
}

interface IssueOptions extends CertOptions {
  readonly role?: readonly string[]
  readonly host?: readonly string[]
  readonly all?: boolean
}

const DAYS = 365
const ROLE_LENGTH_MAX = 64
/**
 * The loopback names that every node certificate includes, so that the node can also be reached from its own machine.
 */
const LOOPBACK_HOSTS = ['localhost', '127.0.0.1', '::1']

export function certCommand(): Command {
  return new Command('cert')
    .description('Create TLS certificates for nodes and clients.')
    .addCommand(initCommand())
    .addCommand(issueCommand())
    .addCommand(rotateCommand())
}

function initCommand(): Command {
  const leave = new Option('--no-config', 'do not add the `tls` section to the configuration')
  // Store `--no-config` under its own name, because Commander would otherwise treat it as the negation of `--config`.
  leave.attributeName = () => 'addsSection'
  return certificateCommand('init')
    .description(
      'Set up TLS for a cluster. The command creates a certificate authority (CA), a certificate for each node and one for administrators, and enables TLS in the configuration.',
    )
    .example('--config cluster.yaml')
    .option('-f, --force', 'replace an existing CA; its certificates will not be trusted')
    .option('--optional', 'also accept unencrypted connections while a running cluster migrates to TLS')
    .addOption(leave)
    .action(async (options: InitOptions) => {
      const { config, section, addSection } = await secureConfig(
        options.config,
        options.optional === true ? 'optional' : 'required',
      )
      const store = new CertificateStore(config.tls, options.force === true)
      store.refuseExisting(namesOf(config), true)
      await store.createAuthority(config.name)
      const issued = await issueAll(store, config, options.days)
      printCreatedFiles([store.authorityFile, store.authorityKeyFile], issued)
      const file = shownText(options.config)
      if (addSection === undefined)
        console.log(`${file} already has a \`tls\` section, which was not changed.`)
      else if (options.addsSection !== false && (await addSection()))
        console.log(`Added a \`tls\` section at the end of ${file}.`)
      else console.log(`Add this to ${file}:\n\n${section}`)
      if (config.insecure && config.tls.mode === 'required')
        console.log(`Remove \`insecure: true\` from ${file}: it is no longer needed.`)
      console.log(`
Next: start the nodes. \`ringcache status\` and the other commands find their certificate through ${file}.
- A node on another machine needs ${shown(store.authorityFile)}, its own certificate and its own key.
- \`ringcache cert issue my-application\` creates a certificate for an application, and \`ringcache token create my-application\` creates a token. An application needs only one of them.
- Keep ${shown(store.authorityKeyFile)} on this machine: anyone who has it can issue certificates.`)
    })
}

function issueCommand(): Command {
  return certificateCommand('issue')
    .description(
      'Issue a certificate for a client or a node. Use --host for a server that is not in the configuration.',
    )
    .example('my-application --role web', '--all')
    .argument('[name]', 'the id of a node, or the name of a client', certificateName)
    .option('-r, --role <role,...>', 'roles of the client', roles)
    .option('--host <host,...>', 'host names and IP addresses of the server', listed)
    .option('--all', 'renew the certificates of all nodes and of the administrators; implies --force')
    .option('-f, --force', 'replace an existing certificate')
    .action(async (name: string | undefined, options: IssueOptions) => {
      const { config } = await secureConfig(options.config)
      const store = new CertificateStore(config.tls, options.force === true)
      if ((name === undefined) !== (options.all === true))
        throw new CacheError('CONFIGURATION', 'pass either the name of a certificate or --all')
      if (name === undefined) {
        printCreatedFiles([], await issueAll(store, config, options.days))
        console.log(
          'Nodes on this machine load the new certificates within seconds. Copy the other certificates to their machines.',
        )
        return
      }
      store.refuseExisting([name], false)
      const node = config.nodes.find(({ id }) => id === name)
      const hosts = options.host ?? (node === undefined ? [] : hostsOf(node.host))
      if (hosts.length > 0 && options.role !== undefined)
        throw new CacheError('CONFIGURATION', `${name} is a server, and servers have no roles: omit --role`)
      const issued = await store.issue({ name, hosts, units: options.role ?? [] }, options.days)
      printCreatedFiles([], [issued])
      if (hosts.length > 0) console.log(`The certificate is valid for ${hosts.join(', ')}.`)
      else {
        const [ca, cert, key] = [store.authorityFile, issued.cert, issued.key].map(shown)
        console.log(`Give the client these files, and connect with

  connect({ nodes, tls: { ca: '${ca}', cert: '${cert}', key: '${key}' } })

or set RINGCACHE_CA, RINGCACHE_CERT and RINGCACHE_KEY to their paths.`)
      }
    })
}

function rotateCommand(): Command {
  return certificateCommand('rotate')
    .description(
      'Replace the certificate authority (CA). The previous CA stays trusted until you run the command with --finish.',
    )
    .example('', '--finish')
    .option('--finish', 'stop trusting the previous CA')
    .action(async (options: CertOptions & { readonly finish?: true }) => {
      const { config } = await secureConfig(options.config)
      const store = new CertificateStore(config.tls, true)
      const file = shown(store.authorityFile)
      if (options.finish === true) {
        const dropped = await store.dropFormerAuthorities()
        const count = dropped === 1 ? '1 CA' : `${dropped} CAs`
        console.log(`Removed ${count} from ${file}. Copy the file to all machines with nodes or clients.`)
        return
      }
      await store.renewAuthority(config.name)
      console.log(`${file} now contains the new CA and the previous one.

Next:
1. Copy ${file} to all machines with nodes or clients, and wait a few seconds.
2. Run \`ringcache cert issue --all\`, and \`ringcache cert issue NAME --force\` for each application. Copy their files.
3. Run \`ringcache cert rotate --finish\`, and copy ${file} again.`)
    })
}

function certificateCommand(name: string): Command {
  return new Command(name)
    .option('-c, --config <file>', 'configuration file of the cluster', 'cluster.yaml')
    .option('--days <count>', 'validity of the certificates in days', wholeNumber, DAYS)
}

async function issueAll(
  store: CertificateStore,
  config: SecureConfig['config'],
  days: number,
): Promise<readonly Issued[]> {
  const issued: Issued[] = []
  for (const { id, host } of config.nodes)
    issued.push(await store.issue({ name: id, hosts: hostsOf(host) }, days))
  issued.push(await store.issue({ name: ADMIN, units: [ADMIN_ROLE] }, days))
  return issued
}

function namesOf({ nodes }: SecureConfig['config']): readonly string[] {
  return [...nodes.map(({ id }) => id), ADMIN]
}

function printCreatedFiles(others: readonly string[], issued: readonly Issued[]): void {
  const files = [...others, ...issued.flatMap(({ cert, key }) => [cert, key])]
  console.log(`Created ${files.map(shown).join(', ')}.`)
}

function shown(file: string): string {
  const near = relative(process.cwd(), file)
  return shownText(near.startsWith('..') ? file : near)
}

function certificateName(text: string): string {
  if (nameKind.parse(text) === undefined)
    throw new InvalidArgumentError(`The name must consist of ${nameKind.allowed}.`)
  if (text === 'ca') throw new InvalidArgumentError('The name ca is reserved for the certificate authority.')
  return text
}

function roles(text: string, before: readonly string[] | undefined): readonly string[] {
  const all = listed(text, before)
  if (all.some((role) => role.length > ROLE_LENGTH_MAX))
    throw new InvalidArgumentError(`A role must have at most ${ROLE_LENGTH_MAX} characters.`)
  return all
}

/**
 * Returns the names and IP addresses for which the certificate of a node is valid.
 * @param host the host of the node's address. A wildcard such as 0.0.0.0 expands to this machine's host name and
 * addresses.
 */
function hostsOf(host: string): readonly string[] {
  const own = isWildcard(host)
    ? [
        hostname(),
        ...Object.values(networkInterfaces()).flatMap((some = []) => some.map(({ address }) => address)),
      ]
    : [host]
  return [...new Set([...own.map((one) => one.replace(/%.*$/, '').toLowerCase()), ...LOOPBACK_HOSTS])]
}
