/**
 * The jobs that the benchmark sends to its load-generating processes ("drivers"), and their results. Each job runs in a
 * fresh Node.js process, so that garbage, caches and optimized code from one measurement do not affect the next.
 */

import { fork } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import type { LargeDirection, LargeOptions, SmallLatencies } from './large.ts'
import type { Measurement, MeasureOptions } from './measure.ts'
import type { PeerName, WorkloadName } from './peer.ts'
import type { SoakOptions, SoakResult } from './soak.ts'
import type { Turns } from './turns.ts'

interface Target {
  readonly peer: PeerName
  readonly addresses: readonly string[]
}

/** A job that fills the cache with all records before the measurements. */
export interface LoadJob extends Target {
  readonly kind: 'load'
  readonly keys: number
}

export interface MeasureJob extends Target, MeasureOptions {
  readonly kind: 'measure'
  readonly keys: number
  readonly workload: WorkloadName
  /** The file for a CPU profile of the warm-up and the measurement. */
  readonly profileFile: string | undefined
}

/** A job that reads or writes large values of one size. This job and the job types below run only on ringcache. */
export interface LargeJob extends LargeOptions {
  readonly kind: 'large'
  readonly addresses: readonly string[]
  readonly direction: LargeDirection
  readonly bytes: number
}

/** A job that keeps writing values of the largest size for `seconds`. */
export interface WriteLargestJob {
  readonly kind: 'write-largest'
  readonly addresses: readonly string[]
  readonly seconds: number
}

/**
 * A job that measures the latency of calls with small values. With `alsoLarge`, the same client writes values of the
 * largest size at the same time.
 */
export interface SmallJob extends LargeOptions {
  readonly kind: 'small'
  readonly addresses: readonly string[]
  readonly alsoLarge: boolean
}

export interface SoakJob extends SoakOptions {
  readonly kind: 'soak'
  readonly addresses: readonly string[]
}

export type Job = LoadJob | MeasureJob | LargeJob | WriteLargestJob | SmallJob | SoakJob

export interface JobResults {
  load: { readonly keys: number }
  measure: Measurement
  large: Measurement
  'write-largest': { readonly written: number }
  small: SmallLatencies
  soak: SoakResult
}

export type Answer = { readonly result: unknown } | { readonly error: string }

const driver = fileURLToPath(new URL('./driver.ts', import.meta.url))

export interface JobOptions {
  readonly timeoutMs: number
  /** The scheduler that lets this load-generating process take turns with the other such processes. */
  readonly turns?: Turns
}

/**
 * Runs a job in a new driver process, and resolves to its result.
 * @throws Error with the driver's message if the job fails
 */
export function runJob<J extends Job>(job: J, options: JobOptions): Promise<JobResults[J['kind']]> {
  const child = fork(driver, [], { execArgv: [] })
  return new Promise((resolve, reject) => {
    let answer: Answer = { error: 'the driver ended without an answer' }
    const timer = setTimeout(() => {
      answer = { error: `no answer within ${options.timeoutMs / 1000} s` }
      child.kill('SIGKILL')
    }, options.timeoutMs)
    const abandon = (): void => void child.kill('SIGKILL')
    process.once('exit', abandon)
    child.on('message', async (message: Answer | 'turn') => {
      if (message !== 'turn') answer = message
      else {
        await options.turns?.next()
        if (child.connected) child.send('turn')
      }
    })
    child.once('error', reject)
    child.once('exit', () => {
      clearTimeout(timer)
      options.turns?.leave()
      process.off('exit', abandon)
      if ('error' in answer) reject(new Error(answer.error))
      // The cast is needed because the IPC channel is untyped. The driver answers a job of kind K with JobResults[K].
      else resolve(answer.result as JobResults[J['kind']])
    })
    child.send(job)
  })
}
