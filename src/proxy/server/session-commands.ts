/** The commands that concern a connection, a whole database or messages, and not single keys. */

import { cursorOf, integerOf } from '../commands/key-command.ts'
import type { Database } from '../data/database.ts'
import { keyOf, nameOf } from '../data/names.ts'
import { ARGUMENT_BYTES, DATABASE_COUNT, REPLY_BYTES_MAX } from '../limits.ts'
import { quoted, Refusal, replyTooLarge, syntaxError, unsupported } from '../resp/errors.ts'
import { type Binary, OK, type Reply, ReplyError, status } from '../resp/reply.ts'
import { info, REDIS_VERSION } from './info.ts'
import { publish, pubsub, subscribe } from './message-commands.ts'
import type { Session } from './session.ts'

export interface SessionCommand {
  readonly arity: number
  /**
   * Whether the command is allowed inside MULTI. Such a command runs only after the transaction has committed, so its
   * result must not depend on the cached data.
   */
  readonly isQueued?: boolean
  run(session: Session, args: readonly Binary[]): Reply | Promise<Reply>
}

const SCAN_COUNT_MAX = 4096
const SETTINGS = new Map([
  ['databases', String(DATABASE_COUNT)],
  ['save', ''],
  ['appendonly', 'no'],
  ['notify-keyspace-events', ''],
])

export const SESSION_COMMANDS: ReadonlyMap<string, SessionCommand> = new Map(
  Object.entries<SessionCommand>({
    hello: { arity: -1, run: hello },
    auth: {
      arity: -2,
      run: (session, args) => (args.length > 2 ? syntaxError() : session.login(args.at(-1)).then(() => OK)),
    },
    select: {
      arity: 2,
      async run(session, [index]) {
        session.index = -1
        session.index = Number(integerOf(index))
        await session.database()
        return OK
      },
    },
    quit: {
      arity: -1,
      run(session) {
        session.ports.quit()
        return OK
      },
    },
    reset: { arity: 1, run: (session) => session.reset().then(() => status('RESET')) },
    client: { arity: -2, isQueued: true, run: client },
    info: { arity: -1, isQueued: true, run: info },
    config: { arity: -2, isQueued: true, run: (_session, args) => config(args) },
    script: { arity: -2, run: async (session, args) => (await session.login()).scripts.manage(args) },
    watch: { arity: -2, run: (session, names) => session.addWatched(() => names.map(keyOf)).then(() => OK) },
    unwatch: {
      arity: 1,
      isQueued: true,
      run(session) {
        session.watch = undefined
        return OK
      },
    },
    scan: { arity: -2, run: scan },
    keys: { arity: 2, run: keys },
    dbsize: { arity: 1, run: async (session) => (await (await session.database()).cache.stats()).entries },
    flushdb: { arity: -1, run: async (session, args) => flush([await session.database()], args) },
    flushall: { arity: -1, run: async (session, args) => flush((await session.login()).existing(), args) },
    publish: { arity: 3, isQueued: true, run: publish },
    pubsub: { arity: -2, isQueued: true, run: pubsub },
    subscribe: { arity: -2, run: (session, names) => subscribe(session, '', names) },
    psubscribe: { arity: -2, run: (session, names) => subscribe(session, 'p', names) },
    unsubscribe: { arity: -1, run: (session, names) => session.subscriptions.remove('', names) },
    punsubscribe: { arity: -1, run: (session, names) => session.subscriptions.remove('p', names) },
  }),
)

async function hello(
  session: Session,
  [version = String(session.protocol), ...options]: readonly Binary[],
): Promise<Reply> {
  if (version !== '2' && version !== '3') throw new ReplyError('NOPROTO unsupported protocol version')
  let token: string | undefined
  let { name } = session
  for (let i = 0; i < options.length; i += 2) {
    const option = options[i] ?? ''
    if (/^auth$/i.test(option) && i + 2 < options.length) token = options[++i + 1]
    else if (/^setname$/i.test(option) && i + 1 < options.length) name = checkedName(options[i + 1])
    else throw new ReplyError(`ERR Syntax error in HELLO option ${quoted(option)}`)
  }
  await session.login(token)
  session.name = name
  session.protocol = version === '2' ? 2 : 3
  const facts = {
    server: 'redis',
    version: REDIS_VERSION,
    proto: session.protocol,
    id: session.ports.id,
    mode: 'standalone',
    role: 'master',
    modules: [],
  }
  return { type: 'map', items: Object.entries(facts).flat() }
}

function client(session: Session, [word = '', ...args]: readonly Binary[]): Reply {
  // Answer CLIENT MAINT_NOTIFICATIONS with an ordinary error, as Redis 7.0 does. Do not throw a `Refusal`, which would
  // log a warning: current clients routinely try this subcommand on every connection.
  if (word.toLowerCase() === 'maint_notifications')
    throw new ReplyError(`ERR unknown subcommand ${quoted(word)}`)
  switch (`${word.toLowerCase()} ${args.length}`) {
    case 'id 0':
      return session.ports.id
    case 'getname 0':
      return session.name || null
    case 'setname 1':
      session.name = checkedName(args[0])
      return OK
    case 'setinfo 2':
      return OK
    default:
      throw new Refusal(
        `ERR unknown subcommand or wrong number of arguments for ${quoted(word)}: the ringcache proxy has CLIENT ID, GETNAME, SETNAME and SETINFO`,
      )
  }
}

function checkedName(name: Binary = ''): Binary {
  if (/^[!-~]{0,1024}$/.test(name)) return name
  throw new ReplyError('ERR Client names cannot contain spaces, newlines or special characters.')
}

function config([word = '', ...names]: readonly Binary[]): Reply {
  if (word.toLowerCase() !== 'get' || names.length === 0)
    throw unsupported(`this form of CONFIG ${quoted(word)}`, 'change settings with `ringcache region alter`')
  const asked = names.map((name) => name.toLowerCase())
  return {
    type: 'map',
    items: [...SETTINGS].filter(([name]) => asked.includes(name) || asked.includes('*')).flat(),
  }
}

async function scan(session: Session, [from = '', ...args]: readonly Binary[]): Promise<Reply> {
  const cursor = cursorOf(from)
  const options = { match: '*', count: '10', type: undefined as Binary | undefined }
  for (let i = 0; i < args.length; i += 2) {
    const [name, value] = [args[i]?.toLowerCase(), args[i + 1]]
    if (value === undefined || (name !== 'match' && name !== 'count' && name !== 'type')) throw syntaxError()
    options[name] = value
  }
  const count = Math.min(Number(integerOf(options.count)), SCAN_COUNT_MAX)
  if (count < 1) throw syntaxError()
  const type = options.type?.toLowerCase()
  if (type !== undefined && type !== 'string' && type !== 'hash') return ['0', []]
  const database = await session.database()
  const page = await database.scan(cursor, keyOf(options.match), count)
  return [String(page.cursor), (type ? await database.ofType(page.keys, type) : page.keys).map(nameOf)]
}

async function keys(session: Session, [pattern = '']: readonly Binary[]): Promise<Reply> {
  const names: Binary[] = []
  let bytes = 0
  let cursor = 0
  try {
    do {
      const page = await (await session.database()).scan(cursor, keyOf(pattern), SCAN_COUNT_MAX)
      for (const key of page.keys) names.push(nameOf(key))
      const pageBytes = page.keys.reduce((sum, key) => sum + key.length + ARGUMENT_BYTES, 0)
      bytes += pageBytes
      session.ports.hold(pageBytes)
      if (bytes > REPLY_BYTES_MAX) throw replyTooLarge()
      cursor = page.cursor
    } while (cursor !== 0)
  } finally {
    session.ports.hold(-bytes)
  }
  return names
}

async function flush(databases: readonly Database[], args: readonly Binary[]): Promise<Reply> {
  if (args.length > 0 && !/^a?sync$/i.test(args.join())) throw syntaxError()
  for (const { cache } of databases) await cache.clear()
  return OK
}
