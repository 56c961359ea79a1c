/** Records the calls of an application in the history, which must be linearizable. */

import type { Cache } from '../../../src/client/cache.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import type { SeededRandom } from '../../../src/kernel/random.ts'
import type { HistoryInput, HistoryOp, HistoryOutput, HistoryRecorder } from '../../../src/testing/history.ts'
import type { SimulatedHost } from '../../../src/testing/simulated-host.ts'
import { EXPECTED_ERROR_CODES } from './application.ts'

export interface RecordingPorts {
  readonly process: number
  readonly cache: Cache
  readonly host: SimulatedHost
  readonly random: SeededRandom
  readonly recorder: HistoryRecorder
  /** Returns a value that has never been written before. */
  fresh(): number
  readonly thinkMaxMs: number
  violation(what: string): void
}

export async function recordCall(
  ports: RecordingPorts,
  key: string,
  op: HistoryOp,
  input: HistoryInput,
  perform: () => Promise<HistoryOutput>,
  onAnswer?: () => void,
): Promise<void> {
  const open = ports.recorder.begin(ports.process, key, op, input)
  try {
    open.ok(await perform())
    onAnswer?.()
  } catch (error) {
    if (!(error instanceof CacheError && EXPECTED_ERROR_CODES.has(error.code)))
      ports.violation(`${op} ${key} ended ${String(error)}`)
    if (op === 'get' || (error as CacheError).outcome === 'none') open.fail()
    else open.unknown()
  }
}
