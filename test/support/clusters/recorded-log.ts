/** A log that keeps its warnings and errors. */

import { type Log, silentLog } from '../../../src/kernel/log.ts'

export function recordedLog(): Log & { readonly lines: Record<string, unknown>[] } {
  const lines: Record<string, unknown>[] = []
  const record = (msg: string, details?: object): void => void lines.push({ msg, ...details })
  return { ...silentLog, warn: record, error: record, lines }
}
