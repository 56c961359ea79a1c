/**
 * The jobs that the benchmark sends to driver processes, and their results. Each job runs in a fresh Node.js process,
 * so that garbage, caches and optimized code of one peer do not affect the next.
 */

import { fork } from 'node:child_process'
import { createRequire } from 'node:module'
import { fileURLToPath, pathToFileURL } from 'node:url'
import type { LargeDirection, LargeOptions, SmallLatencies } from './large.ts'
import type { Measurement, MeasureOptions } from './measure.ts'
import type { PeerName, WorkloadName } from './peer.ts'
import type { SoakOptions, SoakResult } from './soak.ts'
import type { Turns } from './turns.ts'

interface Target {
  readonly peer: PeerName
  readonly addresses: readonly string[]
}

/** Stores every record. */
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

/** Reads or writes values of one size. This job and the following ones are for ringcache only. */
export interface LargeJob extends LargeOptions {
  readonly kind: 'large'
  readonly addresses: readonly string[]
  readonly direction: LargeDirection
  readonly bytes: number
}

/** Writes values of the largest size for a while. */
export interface WriteLargestJob {
  readonly kind: 'write-largest'
  readonly addresses: readonly string[]
  readonly seconds: number
}

/** Small calls; with `alsoLarge`, while the same client writes the largest values. */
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
const tsx = pathToFileURL(createRequire(import.meta.url).resolve('tsx')).href

export interface JobOptions {
  readonly timeoutMs: number
  /** Shared with the drivers that run at the same time. */
  readonly turns?: Turns
}

/** @throws with the driver's own message when the job failed. */
export function runJob<J extends Job>(job: J, options: JobOptions): Promise<JobResults[J['kind']]> {
  const child = fork(driver, [], { execArgv: ['--import', tsx] })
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
      // The driver answers a job of kind K with JobResults[K]; the IPC channel is untyped.
      else resolve(answer.result as JobResults[J['kind']])
    })
    child.send(job)
  })
}
