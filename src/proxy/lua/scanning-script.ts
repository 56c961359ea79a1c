/**
 * Runs a script that calls SCAN or KEYS. Such a script touches keys in many partitions, so it cannot be a transaction.
 *
 * Lua 5.1 cannot wait for the network within `pcall`, and a round trip per command would be slow. The script therefore
 * runs on a local draft, with placeholders for missing data. That data is then fetched and the script runs again, until
 * a run needs no placeholder.
 *
 * Invariants:
 * - Only the last run has effects, and only after it has ended, so a refused script changes nothing.
 * - The script's write commands are sent to the cluster, rather than the values that they computed, so an INCR does not
 *   overwrite another client's INCR.
 */

import type { Clock } from '../../kernel/clock.ts'
import { Glob } from '../../kernel/glob/glob.ts'
import { DATA_COMMANDS } from '../commands/data-commands.ts'
import type { Database } from '../data/database.ts'
import { Draft, type Step } from '../data/draft.ts'
import { isMatchInRedis, keyOf, nameOf } from '../data/names.ts'
import { ARGUMENT_BYTES, PIPELINE_MAX, SCRIPT_MEMORY_BYTES } from '../limits.ts'
import { toReplyError, unsupported } from '../resp/errors.ts'
import { type Binary, type Reply, ReplyError } from '../resp/reply.ts'
import { FoundKeys, type ListKeys, runAll, scanOption } from './found-keys.ts'
import { outOfMemory, stopped } from './interpreter.ts'
import type { Lua } from './lua.ts'
import { type Invocation, type Scanner, ScriptRun } from './script-run.ts'

const RUNS_MAX = 32
/**
 * The time limit for a script to wait in the queue and fetch the data that it needs. The time for sending its writes is
 * not included.
 */
const READ_MS_MAX = 60_000
/** A script's time limit grows by this much for each key that its SCAN or KEYS calls have found. */
const KEY_MS = 0.03
const WITHOUT_VALUE = ['del', 'unlink', 'exists', 'touch']

export class ScanningScript implements Scanner {
  readonly #invocation: Invocation
  readonly #database: Database
  readonly #found: FoundKeys
  readonly #clock: Clock
  readonly #deadlineMs: number
  #needsValue = true
  #hasListed = false
  /**
   * The write commands of the current run, stored as argument lists, which take far less memory than `Step` objects.
   */
  #writes: (readonly Binary[])[] = []
  #writeBytes = 0

  constructor(invocation: Invocation, database: Database, listKeys: ListKeys, clock: Clock) {
    this.#invocation = invocation
    this.#database = database
    this.#found = new FoundKeys(database, listKeys)
    this.#clock = clock
    this.#deadlineMs = clock.monotonicMs() + READ_MS_MAX
  }

  /**
   * Runs the script and commits its writes. Returns undefined, and changes nothing, if the script called neither SCAN
   * nor KEYS.
   */
  async run(lua: Lua): Promise<Reply | undefined> {
    const found = this.#found
    const base = { get: (key: string) => found.item(key, this.#needsValue) }
    const wallMs = this.#clock.wallMs()
    for (let runs = 0; runs < RUNS_MAX; runs++) {
      this.#hasListed = false
      this.#writes = []
      this.#writeBytes = 0
      const run = new ScriptRun(this.#invocation, new Draft(base, wallMs), this)
      const reply = await run.run(lua, Math.floor(found.keys.size * KEY_MS)).catch((error: unknown) => {
        if (found.isComplete) throw error
        return null
      })
      if (found.isComplete) return this.#hasListed ? this.#commit(reply) : undefined
      await found.fetch(() => {
        if (this.#clock.monotonicMs() > this.#deadlineMs)
          throw stopped(`its keys were not read within ${READ_MS_MAX} ms`)
      })
    }
    throw stopped(`more than ${RUNS_MAX} of its searches and reads depend on each other`)
  }

  list(command: string, args: readonly Binary[], { changes }: Draft): Reply {
    this.#hasListed = true
    const page = this.#found.page([command, ...args])
    let keys = page.keys.filter((key) => !changes.has(key) || changes.get(key) !== undefined)
    const created = this.#invocation.keys.filter(
      (key) => page.cursor === '0' && changes.get(key) && !this.#found.item(key, false),
    )
    if (created.length > 0) {
      if (scanOption(args, 'type') !== undefined)
        throw unsupported('SCAN with TYPE in a script that has created keys', 'create them after the scan')
      const pattern = keyOf((command === 'keys' ? args[0] : scanOption(args, 'match')) ?? '*')
      const glob = new Glob(Buffer.from(pattern))
      const matches = (key: string): boolean =>
        glob.matches(Buffer.from(key), 0, Buffer.byteLength(key)) && isMatchInRedis(key, pattern)
      keys = [...new Set([...keys, ...created.filter(matches)])]
    }
    return command === 'keys' ? keys.map(nameOf) : [page.cursor, keys.map(nameOf)]
  }

  hasFound(key: string): boolean {
    return this.#found.keys.has(key)
  }

  record(words: readonly Binary[], steps: readonly Step[], run: () => Reply): Reply {
    for (const { keys } of steps) if (keys.length > 1) this.#database.partitionOf(keys)
    this.#needsValue = !WITHOUT_VALUE.includes(words[0] ?? '')
    const reply = run()
    if (reply instanceof ReplyError || steps.every(({ access }) => access === 'read')) return reply
    this.#writeBytes += words.reduce((sum, word) => sum + word.length + ARGUMENT_BYTES / 2, 0)
    if (this.#writeBytes > SCRIPT_MEMORY_BYTES) throw outOfMemory()
    this.#writes.push(words)
    return reply
  }

  async #commit(reply: Reply): Promise<Reply> {
    const steps: Step[] = []
    try {
      for (const [name = '', ...args] of this.#writes) {
        const plan = DATA_COMMANDS.get(name)?.plan(args, this.#clock.wallMs())
        if (plan !== undefined) steps.push(...('steps' in plan ? plan.steps : [plan]))
        if (steps.length >= PIPELINE_MAX) await runAll(this.#database, steps.splice(0))
      }
      await runAll(this.#database, steps)
      return reply
    } catch (error) {
      const failure = toReplyError(error)
      failure.message += ' (other writes of the script may have taken effect)'
      throw failure
    }
  }
}
