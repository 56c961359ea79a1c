/** Interprets each command according to the state of its connection, and queues the commands between MULTI and EXEC. */

import { constant, DATA_COMMANDS, unknownCommand } from '../commands/data-commands.ts'
import { combined, fitsArity, type Plan } from '../commands/key-command.ts'
import type { Database } from '../data/database.ts'
import { WatchFailure } from '../data/transaction.ts'
import { COUNTED_ARGUMENTS_MAX, PIPELINE_MAX, REQUEST_BYTES_MAX, UNCOUNTED_ARGUMENTS_MAX } from '../limits.ts'
import { EVAL_COMMANDS, type ScanningStep } from '../lua/scripts.ts'
import { Refusal, toReplyError, unsupported, wrongArity } from '../resp/errors.ts'
import { type Binary, OK, type Reply, ReplyError, status } from '../resp/reply.ts'
import type { Account } from './account.ts'
import { MESSAGE_DATABASE } from './fan-out.ts'
import type { Session, Watch } from './session.ts'
import { SESSION_COMMANDS } from './session-commands.ts'

/** A command that is ready to run. */
export interface Action {
  /**
   * How the command is ordered relative to the other commands of its connection.
   * - `keys`: the command starts without waiting. This is safe because commands on the same key take effect in the
   *   order in which they start.
   * - `message`: the command publishes a message, and first waits for earlier `keys` commands, because a message often
   *   announces that a key has changed.
   * - `alone`: the command waits for all earlier commands, and later commands wait for it.
   */
  readonly order: 'keys' | 'message' | 'alone'
  /** The amount that this command counts towards the connection's limit on concurrent commands. */
  readonly weight: number
  run(): Reply | Promise<Reply>
}

/**
 * A command with so many arguments that it must first reserve room in the proxy-wide limit on arguments
 * (argument-budget.ts). `prepare` then turns it into an `Action`.
 */
export interface DeferredAction {
  readonly order: 'deferred'
  readonly budget: 'short' | 'long'
  readonly argumentCount: number
  prepare(): Action
}

interface Multi {
  readonly commands: { readonly name: string; readonly args: readonly Binary[] }[]
  bytes: number
  hasFailed: boolean
}

export const ARITIES: ReadonlyMap<string, number> = new Map([
  ...[...DATA_COMMANDS, ...SESSION_COMMANDS].map(([name, { arity }]) => [name, arity] as const),
  ...EVAL_COMMANDS.map((name) => [name, -3] as const),
  ...['multi', 'exec', 'discard'].map((name) => [name, 1] as const),
])

const WITHOUT_PASSWORD = ['auth', 'hello', 'quit', 'reset']
/**
 * The commands whose failure the session must remember, because some clients ignore errors. After a failed SELECT, such
 * a client must not write to the previous database. After a failed WATCH, its EXEC must not commit unchecked. These
 * commands therefore update the session first, before the login to the cluster can fail.
 */
const REMEMBERING_FAILURE = ['select', 'watch']
const WHILE_SUBSCRIBED = /^(p?(un)?subscribe|ping|quit|reset)$/
const QUEUED = status('QUEUED')

export class Dispatcher {
  readonly #session: Session
  #multi: Multi | undefined

  constructor(session: Session) {
    this.#session = session
  }

  get queuedBytes(): number {
    return this.#multi?.bytes ?? 0
  }

  /**
   * Turns a parsed command into an action. Call this in the order of the commands, and never while an action with the
   * order `alone` is running.
   */
  prepare(words: readonly Binary[], bytes: number): Action | DeferredAction {
    const session = this.#session
    const name = words[0]?.toLowerCase() ?? ''
    const arity = ARITIES.get(name)
    session.ports.metrics.command(arity === undefined ? 'unknown' : name)
    try {
      if (arity === undefined) throw unknownCommand(words[0] ?? '')
      if (name === 'exec' && words.length > 1) {
        this.#multi = undefined
        session.watch = undefined
        throw new ReplyError(
          wrongArity(name).message.replace('ERR', 'EXECABORT Transaction discarded because of:'),
        )
      }
      if (!fitsArity(arity, words.length)) throw wrongArity(name)
      const args = words.slice(1)
      if (session.account !== undefined) return this.#prepareLoggedIn(session.account, name, args, bytes)
      if (WITHOUT_PASSWORD.includes(name)) return this.#onSession(name, args)
      if (REMEMBERING_FAILURE.includes(name) && !session.isStranger) return this.#onSession(name, args)
      const runAfterLogin: Action['run'] = async () => {
        const action = this.#prepareLoggedIn(await session.login(), name, args, bytes)
        return (action.order === 'deferred' ? action.prepare() : action).run()
      }
      return withinBudget(session.isStranger ? 0 : args.length, () => alone(runAfterLogin))
    } catch (error) {
      if (this.#multi !== undefined) this.#multi.hasFailed = true
      return answer(toReplyError(error))
    }
  }

  #prepareLoggedIn(
    account: Account,
    name: string,
    args: readonly Binary[],
    bytes: number,
  ): Action | DeferredAction {
    const session = this.#session
    if (session.protocol === 2 && session.subscriptions.count > 0) {
      if (name === 'ping') return answer(['pong', args[0] ?? ''])
      if (!WHILE_SUBSCRIBED.test(name))
        throw new ReplyError(
          `ERR Can't execute '${name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context`,
        )
    }
    if (name === 'reset' || name === 'quit') this.#multi = undefined
    if (this.#multi !== undefined) return this.#inMulti(account, this.#multi, name, args, bytes)
    if (name === 'exec' || name === 'discard') throw new ReplyError(`ERR ${name.toUpperCase()} without MULTI`)
    if (name === 'multi') {
      this.#multi = { commands: [], bytes: 0, hasFailed: false }
      return answer(OK)
    }
    // WATCH is exempt from the proxy-wide limit on arguments, and has its own limit. If WATCH were refused here, a
    // client that ignores the error would commit its transaction without a check for conflicts.
    if (name === 'watch') return this.#onSession(name, args)
    return withinBudget(args.length, () =>
      SESSION_COMMANDS.has(name) ? this.#onSession(name, args) : this.#onData(account, name, args),
    )
  }

  #onData(account: Account, name: string, args: readonly Binary[]): Action {
    const session = this.#session
    const plan = this.#plan(account, name, args)
    if ('runAlone' in plan)
      return alone(async () =>
        plan.runAlone(await session.database(), (...command) => this.#onSession(...command).run()),
      )
    if (!('steps' in plan)) return this.#onKeys(1, (database) => database.run(plan))
    const { steps, isAtomic } = plan
    if (steps.length === 0) return answer(plan.combine([]))
    return this.#onKeys(steps.length, async (database) =>
      combined(
        plan,
        await (isAtomic
          ? database.runTogether(steps, undefined, session.ports)
          : database.runEach(steps, session.ports)),
      ),
    )
  }

  #inMulti(
    account: Account,
    multi: Multi,
    name: string,
    args: readonly Binary[],
    bytes: number,
  ): Action | DeferredAction {
    if (name === 'multi') return answer(new ReplyError('ERR MULTI calls can not be nested'))
    if (name === 'watch') return answer(new ReplyError('ERR WATCH inside MULTI is not allowed'))
    if (name === 'exec' || name === 'discard') {
      const { watch } = this.#session
      this.#multi = undefined
      this.#session.watch = undefined
      if (name === 'discard') return answer(OK)
      const argumentCount = multi.commands.reduce((sum, command) => sum + Math.max(1, command.args.length), 0)
      return withinBudget(argumentCount, () => this.#exec(account, multi, watch))
    }
    if (SESSION_COMMANDS.has(name) && !SESSION_COMMANDS.get(name)?.isQueued)
      throw unsupported(`${name.toUpperCase()} within MULTI`, 'send it before or after the transaction')
    if (multi.bytes + bytes > REQUEST_BYTES_MAX)
      throw new Refusal(`ERR a transaction may take at most ${REQUEST_BYTES_MAX} bytes: split it`)
    multi.bytes += bytes
    multi.commands.push({ name, args })
    return answer(QUEUED)
  }

  #exec(account: Account, { commands, hasFailed }: Multi, watch: Watch | undefined): Action {
    if (hasFailed) throw new ReplyError('EXECABORT Transaction discarded because of previous errors.')
    if (
      watch !== undefined &&
      (watch.database === undefined || watch.database !== account.find(this.#session.index))
    )
      throw new Refusal(
        'EXECABORT Transaction discarded because WATCH has failed, or was for another database.',
      )
    const parts = commands.map(({ name, args }): Plan | Action => {
      try {
        return SESSION_COMMANDS.has(name) ? this.#onSession(name, args) : this.#plan(account, name, args)
      } catch (error) {
        if (error instanceof Refusal) throw error
        return constant(toReplyError(error))
      }
    })
    const steps = parts.flatMap((part) => ('order' in part ? [] : 'steps' in part ? part.steps : part))
    const action = this.#onKeys(steps.length, async (database) => {
      try {
        const replies = await assemble(
          parts,
          await database.runTogether(steps, watch?.versions, this.#session.ports),
        )
        for (const [i, reply] of replies.entries())
          if (reply instanceof ReplyError) this.#session.ports.failed(commands[i]?.name ?? '', reply)
        return replies
      } catch (error) {
        if (error instanceof WatchFailure) return { type: 'nullArray' }
        throw error
      }
    })
    return watch !== undefined || parts.some((part) => 'order' in part) ? alone(action.run) : action
  }

  #plan(account: Account, name: string, args: readonly Binary[]): Plan | ScanningStep {
    return (
      DATA_COMMANDS.get(name)?.plan(args, this.#session.ports.clock.wallMs()) ??
      account.scripts.plan(name, args)
    )
  }

  #onKeys(stepCount: number, run: (database: Database) => Promise<Reply>): Action {
    const session = this.#session
    const database = session.account?.find(session.index)
    if (database === undefined || stepCount > PIPELINE_MAX) return alone(() => session.database().then(run))
    return { order: 'keys', weight: Math.max(1, stepCount), run: () => run(database) }
  }

  #onSession(name: string, args: readonly Binary[]): Action {
    const session = this.#session
    const isMessage = name === 'publish' && session.account?.find(MESSAGE_DATABASE) !== undefined
    return {
      order: isMessage ? 'message' : 'alone',
      weight: 1,
      run: () => SESSION_COMMANDS.get(name)?.run(session, args) ?? null,
    }
  }
}

/**
 * Builds the replies to EXEC after the transaction has committed. The reply of each queued command is assembled from
 * its per-key results in `stepReplies`. Commands that touch no keys, such as PUBLISH, run only now.
 */
async function assemble(parts: readonly (Plan | Action)[], stepReplies: readonly Reply[]): Promise<Reply[]> {
  const replies: Reply[] = []
  let at = 0
  for (const part of parts) {
    if ('order' in part) replies.push(await Promise.resolve().then(part.run).catch(toReplyError))
    else if ('steps' in part) {
      replies.push(combined(part, stepReplies.slice(at, at + part.steps.length)))
      at += part.steps.length
    } else replies.push(stepReplies[at++] ?? null)
  }
  return replies
}

function withinBudget(argumentCount: number, prepare: () => Action): Action | DeferredAction {
  if (argumentCount <= UNCOUNTED_ARGUMENTS_MAX) return prepare()
  return {
    order: 'deferred',
    budget: argumentCount <= PIPELINE_MAX ? 'short' : 'long',
    argumentCount: Math.min(argumentCount, COUNTED_ARGUMENTS_MAX),
    prepare() {
      try {
        return prepare()
      } catch (error) {
        return answer(toReplyError(error))
      }
    },
  }
}

export function answer(reply: Reply): Action {
  return { order: 'keys', weight: 1, run: () => reply }
}

function alone(run: Action['run']): Action {
  return { order: 'alone', weight: 1, run }
}
