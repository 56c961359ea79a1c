/** PostgreSQL and PgBouncer for tests and benchmarks. `scripts/install-services.sh postgres` installs them. */

import { type ExecFileOptions, execFile, execFileSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import {
  chownSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  realpathSync,
  renameSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import pg from 'pg'
import { findProgram, type ServerOptions, ServerProcess } from './server-process.ts'

export type PostgresServer = ServerProcess & { readonly url: string }

/** The folder in which Debian installs each PostgreSQL release, outside the PATH. */
const RELEASES = '/usr/lib/postgresql'
const INITDB = findProgram(
  'initdb',
  (existsSync(RELEASES) ? readdirSync(RELEASES) : []).map((release) => join(RELEASES, release, 'bin')),
)
const PGBOUNCER = findProgram('pgbouncer', ['/usr/sbin'])
const USER = 'ringcache'
const PASSWORD = 'only-for-tests'
const INITDB_ARGS = [
  ...['-D', 'data', '-U', USER, '-A', 'scram-sha-256', '--pwfile', 'password'],
  ...['-E', 'UTF8', '--no-locale', '--no-sync'],
]
const TEMPLATES = fileURLToPath(new URL('../../../.ringcache/postgres', import.meta.url))

export const postgresInstalled: boolean = INITDB !== undefined
export const pgBouncerInstalled: boolean = PGBOUNCER !== undefined

/** Returns the URL for connecting to the server on `port` as the superuser. */
export function postgresUrl(port: number): string {
  return `postgres://${USER}:${PASSWORD}@127.0.0.1:${port}/postgres`
}

/** Starts an empty server with PostgreSQL's default settings, under which every commit is synced to disk. */
export async function startPostgres(port: number): Promise<PostgresServer> {
  if (INITDB === undefined) throw new Error('PostgreSQL is missing: run scripts/install-services.sh postgres')
  const template = await templateOf(INITDB)
  const { folder, user } = createFolder('postgres', {})
  await run('cp', ['-R', join(template, 'data'), folder])
  await run('chmod', ['700', join(folder, 'data')])
  if (user.uid !== undefined) await run('chown', ['-R', `${user.uid}:${user.gid}`, folder])
  const program = join(dirname(realpathSync(INITDB)), 'postgres')
  const args = ['-D', 'data', '-h', '127.0.0.1', '-p', String(port), '-k', '']
  // Simulate a crash with SIGQUIT, which ends all PostgreSQL processes without a checkpoint. SIGKILL would leave the
  // session processes running.
  return start(port, { program, args, folder, user, killSignal: 'SIGQUIT' })
}

/**
 * Returns a template folder with the `data` directory that `initdb` creates, so that `initdb` runs only once per
 * checkout. Each server gets its own copy of the template. Tests cannot share a server, because they kill it, change
 * its roles and settings, and count its sessions.
 *
 * Several processes may create the template concurrently. Each process writes its own draft, and the first finished
 * draft becomes the template.
 */
async function templateOf(initdb: string): Promise<string> {
  // The hash includes TZ, because `initdb` writes the time zone into the settings.
  const inputs = [realpathSync(initdb), statSync(initdb).mtimeMs, INITDB_ARGS, PASSWORD, process.env['TZ']]
  const template = join(
    TEMPLATES,
    createHash('sha256').update(JSON.stringify(inputs)).digest('hex').slice(0, 16),
  )
  if (existsSync(template)) return template
  mkdirSync(TEMPLATES, { recursive: true })
  const draft = mkdtempSync(`${template}.`)
  // Run `initdb` in a temporary folder, because the user `nobody` may have no access to the checkout.
  const { folder, user } = createFolder('initdb', { password: PASSWORD })
  try {
    await run(initdb, INITDB_ARGS, { cwd: folder, ...user })
    await run('cp', ['-R', join(folder, 'data'), draft])
    renameSync(draft, template)
  } catch (error) {
    if (!existsSync(template)) throw error
  } finally {
    for (const made of [folder, draft]) rmSync(made, { recursive: true, force: true })
  }
  return template
}

async function run(program: string, args: readonly string[], options: ExecFileOptions = {}): Promise<void> {
  await promisify(execFile)(program, args, options)
}

/** Starts PgBouncer in transaction mode, with two connections to the server on `serverPort`. */
export async function startPgBouncer(port: number, serverPort: number): Promise<PostgresServer> {
  if (PGBOUNCER === undefined)
    throw new Error('PgBouncer is missing: run scripts/install-services.sh postgres')
  const { folder, user } = createFolder('pgbouncer', {
    users: `"${USER}" "${PASSWORD}"\n`,
    'pgbouncer.ini': `[databases]
postgres = host=127.0.0.1 port=${serverPort}
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = ${port}
unix_socket_dir =
auth_type = scram-sha-256
auth_file = users
pool_mode = transaction
default_pool_size = 2
`,
  })
  return start(port, { program: PGBOUNCER, args: ['pgbouncer.ini'], folder, user, killSignal: 'SIGKILL' })
}

async function start(port: number, options: Omit<ServerOptions, 'probe'>): Promise<PostgresServer> {
  const url = postgresUrl(port)
  const probe = async (): Promise<void> => {
    const client = new pg.Client({ connectionString: url, connectionTimeoutMillis: 10_000 })
    await client.connect()
    await client.end()
  }
  const server = Object.assign(new ServerProcess({ ...options, probe }), { url })
  await server.start()
  return server
}

/**
 * Creates a temporary folder with `files`, and returns it with the user that should run the server. PostgreSQL and
 * PgBouncer refuse to run as root, so that user is `nobody` if this process runs as root.
 */
function createFolder(
  name: string,
  files: Readonly<Record<string, string>>,
): { folder: string; user: { uid?: number; gid?: number } } {
  const folder = mkdtempSync(join(tmpdir(), `ringcache-${name}-`))
  for (const [file, text] of Object.entries(files)) writeFileSync(join(folder, file), text)
  if (process.getuid?.() !== 0) return { folder, user: {} }
  const id = (flag: string): number => Number(execFileSync('id', [flag, 'nobody'], { encoding: 'utf8' }))
  const user = { uid: id('-u'), gid: id('-g') }
  for (const file of ['.', ...Object.keys(files)]) chownSync(join(folder, file), user.uid, user.gid)
  return { folder, user }
}
