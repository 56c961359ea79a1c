/** PostgreSQL and PgBouncer for tests and benchmarks. `scripts/install-services.sh postgres` installs them. */

import { execFile, execFileSync } from 'node:child_process'
import { chownSync, existsSync, mkdtempSync, readdirSync, realpathSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { promisify } from 'node:util'
import pg from 'pg'
import { findProgram, type ServerOptions, ServerProcess } from './server-process.ts'

export type PostgresServer = ServerProcess & { readonly url: string }

/** Debian keeps each release in a folder of its own, outside the PATH. */
const RELEASES = '/usr/lib/postgresql'
const INITDB = findProgram(
  'initdb',
  (existsSync(RELEASES) ? readdirSync(RELEASES) : []).map((release) => join(RELEASES, release, 'bin')),
)
const PGBOUNCER = findProgram('pgbouncer', ['/usr/sbin'])
const USER = 'ringcache'
const PASSWORD = 'only-for-tests'

export const postgresInstalled: boolean = INITDB !== undefined
export const pgBouncerInstalled: boolean = PGBOUNCER !== undefined

/** The URL of the server on this port, for its superuser. */
export function postgresUrl(port: number): string {
  return `postgres://${USER}:${PASSWORD}@127.0.0.1:${port}/postgres`
}

/** Starts an empty server with the default settings: commits wait for the disk. */
export async function startPostgres(port: number): Promise<PostgresServer> {
  if (INITDB === undefined) throw new Error('PostgreSQL is missing: run scripts/install-services.sh postgres')
  const { folder, user } = createFolder('postgres', { password: PASSWORD })
  const settings = ['-A', 'scram-sha-256', '--pwfile', 'password', '-E', 'UTF8', '--no-locale', '--no-sync']
  await promisify(execFile)(INITDB, ['-D', 'data', '-U', USER, ...settings], { cwd: folder, ...user })
  const program = join(dirname(realpathSync(INITDB)), 'postgres')
  const args = ['-D', 'data', '-h', '127.0.0.1', '-p', String(port), '-k', '']
  // SIGQUIT ends all its processes without a checkpoint. SIGKILL would leave the sessions running.
  return start(port, { program, args, folder, user, killSignal: 'SIGQUIT' })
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

/** Neither server runs as root, so root runs them as `nobody`. */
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
