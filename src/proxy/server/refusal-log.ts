/**
 * Logs and counts the commands that the proxy refuses. Without the log, a refusal could go unnoticed, because some
 * clients turn an error reply into `false` and continue.
 *
 * Invariants:
 * - A command is logged once per distinct reason, so that two scripts that are refused for different reasons both
 *   appear.
 * - Command names come from clients, so the log tracks a limited number of names and contains only printable ASCII.
 */

import { isCommandName } from '../../wire/refused-commands.ts'
import { REFUSAL_REASONS_MAX, REFUSED_NAMES_MAX } from '../limits.ts'
import { Refusal } from '../resp/errors.ts'
import type { Binary, ReplyError } from '../resp/reply.ts'
import { ARITIES } from './dispatcher.ts'
import type { ProxyMetrics } from './proxy-metrics.ts'

const OTHER = 'other'
const REFUSED_BY_CLUSTER =
  /^\w+ ringcache (\w+_TOO_\w+|INVALID_ARGUMENT|OVERLOADED|PERMISSION_DENIED|UNSUPPORTED):/
/**
 * Matches the keys and sizes in an error message. These details are removed before messages are compared, so that two
 * refusals with the same cause count as duplicates.
 */
const DETAILS = /(?<!support )'[^' ]*'|"[^"]*"|\d+/g
const QUOTED = /(?<!support )(?<!\w)'.*'|".*"/g
const TEXT_BYTES_MAX = 512
/** Clients and monitoring tools try these commands to learn about the server, and do without them. */
const PROBES =
  /^(acl|client|cluster|command|config|debug|function|hello|latency|memory|module|readonly|readwrite|role|sentinel|slowlog)$/
/** A command counts as a problem from this many refusals on, until it has not been refused for FORGET_MINUTES. */
const PERSISTENT_COUNT = 3
const FORGET_MINUTES = 10

export class RefusalLog {
  #lastReason: { readonly command: string; readonly text: string } | undefined
  readonly #metrics: ProxyMetrics
  readonly #warn: (message: string) => void
  /** The reasons that were logged, by command. */
  readonly #logged = new Map<string, Set<string>>()
  readonly #recent = new Map<string, { readonly count: number; idleMinutes: number }>()

  constructor(metrics: ProxyMetrics, warn: (message: string) => void) {
    this.#metrics = metrics
    this.#warn = warn
  }

  /** The commands that an application keeps sending although they are refused. */
  get persistent(): string[] {
    return [...this.#recent].flatMap(([command, { count }]) => (count >= PERSISTENT_COUNT ? command : []))
  }

  /** Why the latest of these commands was refused. */
  get reason(): string | undefined {
    const last = this.#lastReason
    return last && this.#recent.has(last.command) ? `${last.command.toUpperCase()}: ${last.text}` : undefined
  }

  /**
   * Counts and logs a refused command. Outages are ignored, and so are errors that Redis would also return.
   * @param name the command's name in lower case
   */
  add(name: Binary, error: ReplyError, client: string): void {
    if (!(error instanceof Refusal || REFUSED_BY_CLUSTER.test(error.message))) return
    const hasRoom = this.#logged.size < REFUSED_NAMES_MAX || this.#logged.has(name) || ARITIES.has(name)
    const command = hasRoom && isCommandName(name) ? name : OTHER
    this.#metrics.refused(command)
    if (!PROBES.test(name) && !error.message.includes('OVERLOADED'))
      this.#recent.set(command, { count: (this.#recent.get(command)?.count ?? 0) + 1, idleMinutes: 0 })
    const reasons = this.#logged.get(command) ?? new Set()
    const text = error.message.slice(0, TEXT_BYTES_MAX).replace(/[^ -~]/g, '?')
    // Operators who may not read keys see this text, so it has none.
    if ((this.#recent.get(command)?.count ?? 0) >= PERSISTENT_COUNT)
      this.#lastReason = {
        command,
        text: text.replace(QUOTED, '...').replace(/^[A-Z]+ (unknown command \.{3}: )?/, ''),
      }
    const reason = command === OTHER ? text : text.replace(DETAILS, '').toLowerCase()
    if (reasons.has(reason) || reasons.size >= REFUSAL_REASONS_MAX) return
    this.#logged.set(command, reasons.add(reason))
    this.#warn(
      `${command === OTHER ? 'a command' : command.toUpperCase()} from ${client} was refused: ${text}. The application may not notice this. Change it, or keep Redis for this use. Repetitions are only counted, in ringcache_proxy_refusals_total`,
    )
  }

  /**
   * Call this once a minute. It also resets the duplicate filter for commands that are grouped under the name OTHER, so that their refusals are logged
   * again. Commands are grouped there once the log has reached its limit of distinct command names.
   */
  age(): void {
    for (const [command, recent] of this.#recent)
      if (++recent.idleMinutes > FORGET_MINUTES) this.#recent.delete(command)
    this.#logged.get(OTHER)?.clear()
  }
}
