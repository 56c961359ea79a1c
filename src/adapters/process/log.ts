/**
 * Implements the Log port with pino, writing one JSON object per line. Untrusted text is escaped and shortened, so that
 * it cannot forge a line, control a terminal or fill the disk. log-output.ts handles lines that cannot be written.
 */

import { pino } from 'pino'
import type { Log } from '../../kernel/log.ts'
import { boundedDetails } from '../../kernel/text/bounded-details.ts'
import { escapeControlCharacters, shortened } from '../../kernel/text/one-line.ts'
import { openLogOutput } from './log-output.ts'

export const LOG_LEVELS = ['debug', 'info', 'warn', 'error', 'silent'] as const
export type LogLevel = (typeof LOG_LEVELS)[number]

/**
 * The maximum length of a log message. The limit leaves room for configuration warnings, which are the longest
 * messages.
 */
const MESSAGE_LENGTH_MAX = 4000

export interface SystemLogOptions {
  /** Least severe level that is written. Default `info`. */
  readonly level?: LogLevel
  /** Messages that are written whatever the level. */
  readonly always?: readonly string[]
  /** Fields added to each line, such as the node's name. */
  readonly fields?: Readonly<Record<string, string>>
  /** The file descriptor to write to. The default is 1, standard output. */
  readonly target?: number
  /** Called with the number of lines that could not be written. */
  readonly dropped?: (lines: number) => void
}

export interface SystemLog extends Log {
  /** Resolves when all lines are written, or after `timeoutMs`. */
  flushed(timeoutMs: number): Promise<void>
}

export function createSystemLog(options: SystemLogOptions = {}): SystemLog {
  const { level = 'info', always = [], fields = {}, target = 1, dropped = () => {} } = options
  const time = (): string => new Date(Date.now()).toISOString()
  const output = openLogOutput(target, {
    gap: (lines) =>
      `${JSON.stringify({ level: 'warn', time: time(), ...fields, lines, msg: 'log lines are missing here: they could not be written' })}\n`,
    dropped,
  })
  const logger = pino(
    {
      level: 'debug',
      base: fields,
      timestamp: () => `,"time":"${time()}"`,
      formatters: { level: (label) => ({ level: label }) },
    },
    { write: (line: string) => output.write(`${escapeControlCharacters(line.trimEnd())}\n`) },
  )
  const reserved = ['level', 'time', 'msg', ...Object.keys(fields)]
  const write =
    (label: Exclude<LogLevel, 'silent'>): Log['info'] =>
    (message, details) => {
      if (LOG_LEVELS.indexOf(label) >= LOG_LEVELS.indexOf(level) || always.includes(message))
        logger[label](
          renameReservedKeys(reserved, boundedDetails(details ?? {})),
          shortened(message, MESSAGE_LENGTH_MAX),
        )
    }
  return {
    debug: write('debug'),
    info: write('info'),
    warn: write('warn'),
    error: write('error'),
    flushed: (timeoutMs) => output.flushed(timeoutMs),
  }
}

/**
 * Appends an underscore to any detail whose name clashes with a `reserved` field. Otherwise pino would write the same
 * key twice.
 */
function renameReservedKeys(reserved: readonly string[], details: object): object {
  const free = (name: string): string => (reserved.includes(name) ? free(`${name}_`) : name)
  return Object.fromEntries(Object.entries(details).map(([name, value]) => [free(name), value]))
}
