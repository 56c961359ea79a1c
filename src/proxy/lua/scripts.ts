/** Implements the commands EVAL and SCRIPT. Connections that use the same token share one cache of loaded scripts. */

import type { LRUCache } from 'lru-cache'
import { lruCache } from '../../client/late-packages.ts'
import { integerOf } from '../commands/key-command.ts'
import type { Database } from '../data/database.ts'
import type { AnyStep } from '../data/draft.ts'
import { keyOf } from '../data/names.ts'
import { ARGUMENT_BYTES, SCRIPT_BYTES_MAX, SCRIPT_CACHE_BYTES } from '../limits.ts'
import { quoted, Refusal, toReplyError, unsupported } from '../resp/errors.ts'
import { type Binary, OK, type Reply, ReplyError } from '../resp/reply.ts'
import type { ListKeys } from './found-keys.ts'
import { Stalled } from './interpreter.ts'
import type { Lua } from './lua.ts'
import { ScanningScript } from './scanning-script.ts'
import { CompileError, compile, ScanRefusal, ScriptRun, sha1 } from './script-run.ts'

/**
 * A script that may call SCAN or KEYS, judging by its source. `run` executes the script atomically, but refuses these
 * two commands. `runAlone` allows them.
 */
export interface ScanningStep extends AnyStep {
  /**
   * Runs the script with SCAN and KEYS allowed. No other command of the connection may run meanwhile, because the
   * script's keys are not known in advance.
   */
  runAlone(database: Database, listKeys: ListKeys): Promise<Reply>
}

export const EVAL_COMMANDS: readonly string[] = ['eval', 'evalsha', 'eval_ro', 'evalsha_ro']

/** The overhead that each cached script adds to the size of the cache, besides the length of its source. */
const ENTRY_BYTES = 256
/** The first byte of Lua bytecode. Bytecode is refused because it could escape from the sandbox. */
const BYTECODE = '\x1b'
const MENTIONS_SCAN = /(['"]|\[\[)(scan|keys)['"\]]/i

export class Scripts {
  readonly #lua: Lua
  /** The loaded scripts, by the SHA-1 hash of their source. */
  readonly #sources: LRUCache<string, { readonly source: Binary; readonly mayScan: boolean }> =
    new (lruCache().LRUCache)({
      maxSize: SCRIPT_CACHE_BYTES,
      sizeCalculation: ({ source }) => source.length + ENTRY_BYTES,
    })

  constructor(lua: Lua) {
    this.#lua = lua
  }

  /**
   * Parses the arguments of an EVAL command, and returns the step that runs the script.
   * @param command one of EVAL_COMMANDS
   */
  plan(command: string, [script = '', count, ...rest]: readonly Binary[]): AnyStep | ScanningStep {
    this.#lua.require()
    const keyCount = Number(integerOf(count))
    if (keyCount > rest.length)
      throw new ReplyError("ERR Number of keys can't be greater than number of args")
    if (keyCount < 0) throw new ReplyError("ERR Number of keys can't be negative")
    // The script is cached before it runs, because the next command of a pipeline may refer to it by its hash.
    const hash = command.startsWith('evalsha') ? script.toLowerCase() : this.#cacheScript(script)
    const { source, mayScan } = this.#sources.get(hash) ?? {}
    if (source === undefined) throw new ReplyError('NOSCRIPT No matching script. Please use EVAL.')
    const keys = rest.slice(0, keyCount).map(keyOf)
    const invocation = { source, keys, args: rest.slice(keyCount), isReadOnly: command.endsWith('_ro') }
    const run: AnyStep['run'] = (draft) =>
      this.#execute(hash, () => new ScriptRun(invocation, draft).run(this.#lua))
    const step: AnyStep = { keys, access: 'change', run }
    if (!mayScan) return step
    const runAlone: ScanningStep['runAlone'] = async (database, listKeys) => {
      // Try to run the script atomically first. Fall back to a non-atomic run only if the script really calls SCAN or
      // KEYS, or if its declared keys span several partitions. WordPress causes the second case, because it declares
      // the names of cache groups as keys.
      const atomic = await Promise.resolve()
        .then(() => database.run(step))
        .catch(toReplyError)
      if (
        !(
          atomic instanceof ScanRefusal ||
          (atomic instanceof Refusal && atomic.message.startsWith('CROSSSLOT'))
        )
      )
        return atomic
      const script = new ScanningScript(invocation, database, listKeys, this.#lua.clock)
      const bytes = rest.reduce((sum, word) => sum + word.length + ARGUMENT_BYTES, source.length)
      const reply = await this.#lua.queueScan(bytes, () => this.#execute(hash, () => script.run(this.#lua)))
      return reply === undefined ? database.run(step) : reply
    }
    return { ...step, runAlone }
  }

  /** Handles the command SCRIPT with its subcommands LOAD, EXISTS, KILL and FLUSH. */
  async manage([word = '', ...args]: readonly Binary[]): Promise<Reply> {
    const action = word.toLowerCase()
    const [source] = args
    if (action === 'load' && source !== undefined && args.length === 1) {
      this.#lua.require()
      const hash = this.#cacheScript(source)
      await this.#execute(hash, () => compile(this.#lua, source))
      return hash
    }
    if (action === 'exists' && args.length > 0)
      return args.map((hash) => Number(this.#sources.has(hash.toLowerCase())))
    if (action === 'kill') throw new ReplyError('NOTBUSY No scripts in execution right now.')
    if (action !== 'flush' || !/^(a?sync)?$/i.test(args.join()))
      throw unsupported(`this form of SCRIPT ${quoted(word)}`, 'it has LOAD, EXISTS, FLUSH and KILL')
    this.#sources.clear()
    return OK
  }

  #cacheScript(source: Binary): string {
    if (source.length > SCRIPT_BYTES_MAX)
      throw new Refusal(`ERR a script may have at most ${SCRIPT_BYTES_MAX} bytes`)
    if (source.startsWith(BYTECODE)) throw unsupported('compiled scripts', 'send the source')
    if (source.startsWith('#!')) throw unsupported('flags of scripts', 'remove the line that begins with #!')
    const hash = sha1(source)
    if (this.#sources.get(hash)?.source !== source)
      this.#sources.set(hash, { source, mayScan: MENTIONS_SCAN.test(source) })
    return hash
  }

  /**
   * Calls `run`, and retries once if the run failed because the process stalled. A script that does not compile is
   * removed from the cache.
   */
  #execute<T>(hash: string, run: () => Promise<T>, mayRepeat = true): Promise<T> {
    return run().catch((error: unknown) => {
      if (error instanceof Stalled && mayRepeat) return this.#execute(hash, run, false)
      if (error instanceof CompileError) this.#sources.delete(hash)
      throw error
    })
  }
}
