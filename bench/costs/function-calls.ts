/** Loads a build of ringcache, and counts the calls of its functions with V8's precise coverage. */

import { Session } from 'node:inspector/promises'
import { registerHooks } from 'node:module'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { resolveCopy } from './module-copies.ts'

export type Testing = typeof import('../../src/testing/index.ts')

/** The number of calls of each function, by its name and file. */
export type FunctionCalls = Record<string, number>

export interface CountedBuild {
  readonly testing: Testing
  /** Returns the calls since it was last called. The calls of the simulator and of libraries are left out. */
  takeCalls(): Promise<{ client: FunctionCalls; nodes: FunctionCalls }>
}

const COUNTED_MODULE = /\/dist\/(.+)\.js\?copy=(client|nodes)$/

/** @param build the folder of a built checkout */
export async function loadCounted(build: string): Promise<CountedBuild> {
  const session = new Session()
  session.connect()
  await session.post('Profiler.enable')
  // Without `detailed`, V8 switches its optimizer off. Optimized code would leave some calls out.
  await session.post('Profiler.startPreciseCoverage', { callCount: true })
  registerHooks({ resolve: resolveCopy })
  const testing = await import(`${pathToFileURL(join(build, 'dist/testing/index.js')).href}?copy=simulator`)
  return {
    testing,
    async takeCalls() {
      const calls = { client: {} as FunctionCalls, nodes: {} as FunctionCalls }
      for (const { url, functions } of (await session.post('Profiler.takePreciseCoverage')).result) {
        const [, file, copy] = COUNTED_MODULE.exec(url) ?? []
        if (copy !== 'client' && copy !== 'nodes') continue
        for (const { functionName, ranges } of functions) {
          // V8 makes up functions such as <instance_members_initializer>, and its versions count them differently.
          if (functionName.startsWith('<')) continue
          const name = `${functionName || 'anonymous'} (${file}.ts)`
          calls[copy][name] = (calls[copy][name] ?? 0) + (ranges[0]?.count ?? 0)
        }
      }
      return calls
    },
  }
}
