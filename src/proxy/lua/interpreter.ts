/**
 * Runs Lua 5.1 in WebAssembly, using the package wasmoon-lua5.1. Only Lua's C API is used, because the package's own
 * conversions corrupt binary strings and would let scripts reach JavaScript objects.
 *
 * A V8 watchdog enforces the time limit. Unlike a Lua hook, the watchdog can also interrupt a library function, such as
 * a backtracking pattern match. A run that exceeds a limit is abandoned mid-execution, so `pcall` cannot catch the
 * failure, and the interpreter must not be used again.
 */

import { createContext, Script } from 'node:vm'
import { ARGUMENT_BYTES, NESTING_MAX, SCRIPT_MEMORY_BYTES, SCRIPT_MS } from '../limits.ts'
import { Refusal } from '../resp/errors.ts'
import type { Binary } from '../resp/reply.ts'
import { SANDBOX } from './sandbox.ts'

/** A Lua value in JavaScript. `undefined` represents nil and also functions, and `null` represents `cjson.null`. */
export type LuaValue = undefined | null | boolean | number | Binary | LuaTable
export type LuaTable = Map<LuaValue, LuaValue>
export type Host = (args: LuaValue[]) => LuaValue

type CFunction = (...args: number[]) => number
type CName =
  | `_${'malloc' | 'realloc' | 'free' | 'luaL_loadstring'}`
  | `_luaopen_${'base' | 'table' | 'string' | 'math'}`
  | `_lua_${'newstate' | 'gettop' | 'settop' | 'checkstack' | 'type' | 'next' | 'createtable' | 'rawset' | 'pcall' | 'gc'}`
  | `_lua_push${'nil' | 'boolean' | 'number' | 'lstring' | 'lightuserdata' | 'cclosure' | 'value'}`
  | `_lua_to${'boolean' | 'number' | 'lstring'}`

/** The Emscripten module. Its view `HEAPU32` is replaced whenever the WebAssembly memory grows. */
interface LuaModule extends Record<CName, CFunction> {
  readonly HEAPU32: Uint32Array
  addFunction(run: CFunction, signature: string): number
  stringToNewUTF8(text: string): number
}

/** Lua's type codes, as defined in lua.h. */
const Type = { boolean: 1, lightUserdata: 2, number: 3, string: 4, table: 5 } as const
const GC_COLLECT = 2
/**
 * If the Lua heap exceeds this size, garbage is collected before the next script runs. Otherwise the garbage would
 * count against that script's memory limit.
 */
const GARBAGE_BYTES_MAX = SCRIPT_MEMORY_BYTES / 16

/** Thrown if a script exceeded its time limit while the process was paused or throttled for most of that time. */
export class Stalled extends Refusal {}

export class Interpreter {
  readonly #c: LuaModule
  /** The pointer to the Lua state. The state's stack holds the sandbox's `run` function. */
  readonly #state: number
  readonly #lengthPointer: number
  readonly #context = createContext()
  readonly #runTask = new Script('task()')
  #host: Host = () => record({ value: null })
  #heap: Buffer = Buffer.alloc(0)
  #usedBytes = 0
  /**
   * The bytes produced so far while converting a Lua value to JavaScript. This size must be limited, because a small
   * table can refer to the same large table many times.
   */
  #readBytes = 0
  isBroken = false

  /** Loads the Lua package and creates an interpreter. Rejects if the package is missing. */
  static async load(): Promise<Interpreter> {
    const imported = await import('wasmoon-lua5.1')
    const { module } = await (imported.LuaApi ?? imported.default.LuaApi).initialize()
    // The package's types leave out the C functions that its module exports.
    return new Interpreter(module as unknown as LuaModule)
  }

  private constructor(c: LuaModule) {
    this.#c = c
    this.#lengthPointer = c._malloc(4)
    const allocate: CFunction = (_data, pointer, oldBytes, newBytes) =>
      this.#allocate(pointer, oldBytes >>> 0, newBytes >>> 0)
    const state = c._lua_newstate(c.addFunction(allocate, 'iiiii'), 0)
    this.#state = state
    for (const open of [c._luaopen_base, c._luaopen_table, c._luaopen_string, c._luaopen_math]) {
      c._lua_pushcclosure(
        state,
        c.addFunction((opened) => open(opened), 'ii'),
        0,
      )
      this.#call(0)
    }
    c._lua_settop(state, 0)
    c._luaL_loadstring(state, c.stringToNewUTF8(SANDBOX))
    c._lua_pushcclosure(
      state,
      c.addFunction((thread) => this.#callHost(thread), 'ii'),
      0,
    )
    this.#call(1)
  }

  /** Returns the WebAssembly memory, which never shrinks. */
  memory(): Buffer {
    if (this.#heap.length !== this.#c.HEAPU32.byteLength) this.#heap = Buffer.from(this.#c.HEAPU32.buffer)
    return this.#heap
  }

  /** Runs a script through the sandbox's `run` function. Call this method only inside `guard`. */
  run(args: readonly LuaValue[], host: Host): LuaValue {
    const c = this.#c
    this.#host = host
    if (this.#usedBytes > GARBAGE_BYTES_MAX) c._lua_gc(this.#state, GC_COLLECT, 0)
    c._lua_pushvalue(this.#state, 1)
    for (const arg of args) this.#push(this.#state, arg)
    this.#call(args.length)
    this.#readBytes = 0
    const result = this.#read(this.#state, 2, 0)
    c._lua_settop(this.#state, 1)
    return result
  }

  /**
   * Runs the task under the watchdog, which may terminate it at any instruction.
   * @param extraMs time to add to the limit `SCRIPT_MS`
   * @throws Refusal if the task exceeds a limit
   */
  guard(extraMs: number, task: () => void): void {
    this.#context['task'] = task
    const cpuBefore = process.cpuUsage()
    try {
      this.#runTask.runInContext(this.#context, { timeout: SCRIPT_MS + extraMs, displayErrors: false })
    } catch (error) {
      this.isBroken = true
      if (error instanceof Refusal) throw error
      if (Object(error).code !== 'ERR_SCRIPT_EXECUTION_TIMEOUT')
        throw stopped(`the interpreter failed (${String(error)})`)
      const late = stopped(`it ran for more than ${SCRIPT_MS} ms`)
      const { user, system } = process.cpuUsage(cpuBefore)
      throw (user + system) / 1000 < (SCRIPT_MS + extraMs) / 2 ? new Stalled(late.message) : late
    }
  }

  #call(argCount: number): void {
    if (this.#c._lua_pcall(this.#state, argCount, 1, 0) !== 0) throw stopped('its error could not be read')
  }

  #callHost(thread: number): number {
    this.#readBytes = 0
    const args = Array.from({ length: this.#c._lua_gettop(thread) }, (_, i) => this.#read(thread, i + 1, 0))
    this.#push(thread, this.#host(args))
    return 1
  }

  #allocate(pointer: number, oldBytes: number, newBytes: number): number {
    this.#usedBytes += newBytes - oldBytes
    if (this.#usedBytes > SCRIPT_MEMORY_BYTES) throw outOfMemory()
    if (newBytes > 0) return this.#c._realloc(pointer, newBytes)
    this.#c._free(pointer)
    return 0
  }

  #push(thread: number, value: LuaValue): void {
    const c = this.#c
    if (value === undefined) c._lua_pushnil(thread)
    else if (value === null) c._lua_pushlightuserdata(thread, 0)
    else if (typeof value === 'boolean') c._lua_pushboolean(thread, Number(value))
    else if (typeof value === 'number') c._lua_pushnumber(thread, value)
    else if (typeof value === 'string') {
      const pointer = c._malloc(value.length + 1)
      if (pointer === 0) throw outOfMemory()
      this.memory().write(value, pointer, 'latin1')
      c._lua_pushlstring(thread, pointer, value.length)
      c._free(pointer)
    } else {
      if (c._lua_checkstack(thread, 3) === 0) throw outOfMemory()
      c._lua_createtable(thread, value.has(1) ? value.size : 0, 0)
      for (const [key, member] of value) {
        this.#push(thread, key)
        this.#push(thread, member)
        c._lua_rawset(thread, -3)
      }
    }
  }

  #read(thread: number, index: number, depth: number): LuaValue {
    const c = this.#c
    this.#readBytes += ARGUMENT_BYTES
    if (this.#readBytes > SCRIPT_MEMORY_BYTES) throw outOfMemory()
    switch (c._lua_type(thread, index)) {
      case Type.boolean:
        return c._lua_toboolean(thread, index) !== 0
      case Type.lightUserdata:
        return null
      case Type.number:
        return c._lua_tonumber(thread, index)
      case Type.string: {
        const start = c._lua_tolstring(thread, index, this.#lengthPointer)
        const length = c.HEAPU32[this.#lengthPointer / 4] ?? 0
        this.#readBytes += length
        return this.memory().toString('latin1', start, start + length)
      }
      case Type.table: {
        if (depth > NESTING_MAX) throw stopped(`its tables are nested more than ${NESTING_MAX} deep`)
        if (c._lua_checkstack(thread, 3) === 0) throw outOfMemory()
        const table: LuaTable = new Map()
        const top = c._lua_gettop(thread)
        for (c._lua_pushnil(thread); c._lua_next(thread, index) !== 0; c._lua_settop(thread, top + 1))
          table.set(this.#read(thread, top + 1, depth + 1), this.#read(thread, top + 2, depth + 1))
        return table
      }
      default:
        return undefined
    }
  }
}

export function record(fields: Readonly<Record<string, LuaValue>>): LuaTable {
  return new Map(Object.entries(fields))
}

export function list(items: readonly LuaValue[]): LuaTable {
  return new Map(items.map((item, i) => [i + 1, item]))
}

export function outOfMemory(): Refusal {
  return stopped(`it needs more than ${SCRIPT_MEMORY_BYTES} bytes of memory`)
}

export function stopped(why: string): Refusal {
  const advice = 'Give it less to do, or send it again if the proxy was stalled'
  return new Refusal(`ERR the script was stopped and has changed nothing, because ${why}. ${advice}`)
}
