/**
 * Runs a Lua script once, and provides the functions that the script can call. The script's commands work on a draft,
 * which is an uncommitted copy of the entries.
 *
 * As in Redis, a script that fails keeps the changes that it has made so far. There is one exception. If the proxy
 * refuses a command that Redis would accept, the script fails and all its changes are discarded. Catching the error
 * does not help, because a script written for Redis is not prepared for that error.
 */

import { createHash } from 'node:crypto'
import { DATA_COMMANDS } from '../commands/data-commands.ts'
import { combined, fitsArity } from '../commands/key-command.ts'
import { Draft, type Item, type Step } from '../data/draft.ts'
import { nameOf } from '../data/names.ts'
import { sizeOf } from '../data/values.ts'
import { SCRIPT_MEMORY_BYTES } from '../limits.ts'
import { quoted, Refusal, toReplyError, unsupported } from '../resp/errors.ts'
import { type Binary, type Reply, ReplyError } from '../resp/reply.ts'
import {
  argumentOfLua,
  decodeJson,
  encodeJson,
  formatInteger,
  luaOfReply,
  replyOfLua,
} from './conversions.ts'
import { type LuaValue, list, outOfMemory, record } from './interpreter.ts'
import type { Lua } from './lua.ts'

export interface Invocation {
  readonly source: Binary
  readonly keys: readonly string[]
  readonly args: readonly Binary[]
  readonly isReadOnly: boolean
}

/** Provides the commands SCAN and KEYS to a running script. */
export interface Scanner {
  list(command: string, args: readonly Binary[], draft: Draft): Reply
  hasFound(key: string): boolean
  /**
   * Executes one of the script's commands locally by calling `run`. A write command is also recorded, to be sent to the
   * cluster after the script has ended.
   */
  record(words: readonly Binary[], steps: readonly Step[], run: () => Reply): Reply
}

export class CompileError extends ReplyError {}

/** Thrown when a script calls SCAN or KEYS where these commands are unavailable, for example inside MULTI. */
export class ScanRefusal extends Refusal {
  constructor() {
    const advice =
      "send the script outside MULTI, and write the command's name in it, as in redis.call('SCAN', 0)"
    super(unsupported('this use of SCAN or KEYS in a script', advice).message)
  }
}

const LISTING_ARITIES = new Map([
  ['scan', -2],
  ['keys', 2],
])

/**
 * If a script returns a table with one of these fields, such as `{ double = 1.5 }`, Redis replies with the
 * corresponding RESP3 type.
 */
const RESP3_TYPES = ['double', 'map', 'set', 'big_number', 'verbatim_string']

export function sha1(text: Binary): string {
  return createHash('sha1').update(text, 'latin1').digest('hex')
}

/** Checks that the script compiles, without running it. @throws CompileError */
export async function compile(lua: Lua, source: Binary): Promise<void> {
  checkCompiled(await lua.run([source], () => undefined))
}

export class ScriptRun {
  readonly #invocation: Invocation
  readonly #outer: Draft
  readonly #draft: Draft
  readonly #scanner: Scanner | undefined
  #refusal: Refusal | undefined
  #changedBytes = 0

  constructor(invocation: Invocation, draft: Draft, scanner?: Scanner) {
    this.#scanner = scanner
    this.#invocation = invocation
    this.#outer = draft
    this.#draft = new Draft(draft, draft.wallMs)
  }

  /** Runs the script, copies its changes to the caller's draft, and returns its reply. @throws CompileError, Refusal */
  async run(lua: Lua, extraMs = 0): Promise<Reply> {
    const { source, keys, args } = this.#invocation
    const outcome = await lua.run(
      [source, list(keys.map(nameOf)), list(args)],
      (call) => this.#host(lua, call),
      extraMs,
    )
    checkCompiled(outcome)
    if (this.#refusal !== undefined) throw this.#refusal
    const [value, failure] = [member(outcome, 'value'), member(outcome, 'failure')]
    const type = RESP3_TYPES.find((name) => member(value, name) !== undefined)
    if (type !== undefined)
      throw unsupported(`a ${type} as the result of a script`, 'return an array or a string')
    for (const key of this.#draft.deleted) this.#outer.put(key, undefined)
    for (const [key, item] of this.#draft.changes) this.#outer.put(key, item)
    return failure === undefined
      ? replyOfLua(value)
      : new ReplyError(`${String(failure)} script: ${sha1(source)}`)
  }

  #host(lua: Lua, [name, ...args]: LuaValue[]): LuaValue {
    try {
      if (name === 'call') return luaOfReply(this.#command(args.map(argumentOfLua)))
      return record({ value: this.#hostFunction(lua, name, args) })
    } catch (error) {
      if (error instanceof Refusal) this.#refusal ??= error
      if (name === 'call') return luaOfReply(toReplyError(error))
      return record({ err: error instanceof Error ? error.message : String(error) })
    }
  }

  #hostFunction(lua: Lua, name: LuaValue, args: LuaValue[]): LuaValue {
    const [first, second, third] = args
    switch (name) {
      case 'randomState':
        return list([lua.random.uint32() >>> 8, lua.random.uint32() >>> 8])
      case 'sha1':
        return sha1(String(first))
      case 'encodeJson':
        return encodeJson(first)
      case 'decodeJson':
        // Long JSON text is rejected before parsing. The script's time limit cannot interrupt `JSON.parse`, and the
        // parsed objects take many times the memory of the text.
        if (String(first).length > SCRIPT_MEMORY_BYTES / 16) throw outOfMemory()
        return decodeJson(String(first))
      case 'formatInteger':
        return formatInteger(String(first), String(second), Number(third))
      case 'parseInteger': {
        const parsed = Number.parseInt(String(first), Number(second))
        return Math.min(parsed < 0 && parsed > -(2 ** 64) ? parsed + 2 ** 64 : Math.abs(parsed), 2 ** 64)
      }
      default:
        throw unsupported(
          `${String(first)} in scripts`,
          'docs/reference/redis-proxy.md lists the functions that they have',
        )
    }
  }

  #command([name, ...args]: Binary[]): Reply {
    if (name === undefined)
      throw new ReplyError('ERR Please specify at least one argument for this redis lib call')
    const lowered = name.toLowerCase()
    const command = DATA_COMMANDS.get(lowered)
    const arity = command?.arity ?? LISTING_ARITIES.get(lowered)
    if (arity === undefined)
      throw unsupported(
        `${quoted(name)} in scripts`,
        'they can use the commands for strings, counters, hashes, keys and expiry',
      )
    if (!fitsArity(arity, args.length + 1))
      throw new ReplyError('ERR Wrong number of args calling Redis command from script')
    const scanner = this.#scanner
    if (command === undefined) {
      if (scanner === undefined) throw new ScanRefusal()
      return scanner.list(lowered, args, this.#draft)
    }
    const plan = command.plan(args, this.#draft.wallMs)
    const run = (): Reply =>
      'steps' in plan
        ? combined(
            plan,
            plan.steps.map((step) => this.#step(step)),
          )
        : this.#step(plan)
    return scanner === undefined
      ? run()
      : scanner.record([lowered, ...args], 'steps' in plan ? plan.steps : [plan], run)
  }

  #step(step: Step): Reply {
    const { keys, isReadOnly } = this.#invocation
    if (this.#refusal !== undefined) throw this.#refusal
    const undeclared = step.keys.find((key) => !this.#scanner?.hasFound(key) && !keys.includes(key))
    if (undeclared !== undefined)
      throw unsupported('undeclared keys in scripts', `pass ${quoted(undeclared)} in KEYS`)
    if (step.access === 'read') return step.run(this.#draft)
    if (isReadOnly) throw new ReplyError('ERR Write commands are not allowed from read-only scripts.')
    const { changes } = this.#draft
    const bytes = (): number => step.keys.reduce((sum, key) => sum + itemBytes(changes.get(key)), 0)
    const bytesBefore = bytes()
    const reply = step.run(this.#draft)
    this.#changedBytes += bytes() - bytesBefore
    if (this.#changedBytes > SCRIPT_MEMORY_BYTES) throw outOfMemory()
    return reply
  }
}

export function itemBytes(item: Item | undefined): number {
  return sizeOf(item?.value ?? '')
}

function member(table: LuaValue, name: string): LuaValue {
  return table instanceof Map ? table.get(name) : undefined
}

function checkCompiled(outcome: LuaValue): void {
  const problem = member(outcome, 'invalid')
  if (problem !== undefined)
    throw new CompileError(`ERR Error compiling script (new function): ${String(problem)}`)
}
