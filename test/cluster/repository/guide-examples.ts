/**
 * Extracts the examples of docs/guide and runs them as they are written.
 *
 * Each example can use an empty embedded `cache` and the stubs that the test provides. In an example, `connect` also
 * opens an embedded cache, with the example's other options. A line `expression // => value` asserts that the
 * expression equals the value.
 */

import { once } from 'node:events'
import { readdirSync, readFileSync } from 'node:fs'
import { createServer } from 'node:http'
import { join } from 'node:path'
import * as v8 from 'node:v8'
import { transform } from 'esbuild'
import { expect, onTestFinished } from 'vitest'
import { z } from 'zod'
import * as ringcache from '../../../src/index.ts'
import { avro } from '../../../src/integrations/avro.ts'
import * as testing from '../../../src/testing/index.ts'
import { PATIENT } from '../../support/runner/patience.ts'

export interface Example {
  /** The chapter, the heading, and the number of the code block under that heading, such as `operation: Memory 1`. */
  readonly name: string
  readonly code: string
}

export const GUIDE: string = join(import.meta.dirname, '../../../docs/guide')

const REGIONS = [{ name: 'sessions', ttl: '30m' }, { name: 'users' }]

/** Returns the code blocks in the given language from all chapters of the guide. */
export function examples(language: string): Example[] {
  return readdirSync(GUIDE).flatMap((file) => {
    const found: Example[] = []
    let heading = ''
    let count = 0
    const parts = readFileSync(join(GUIDE, file), 'utf8').matchAll(/^#+ ([^\n]+)|^```(\w+)\n(.*?)^```/gms)
    for (const [, title, kind, code = ''] of parts) {
      if (title !== undefined) [heading, count] = [title, 0]
      else if (kind === language)
        found.push({ name: `${file.replace('.md', '')}: ${heading} ${++count}`, code })
    }
    return found
  })
}

/** Opens a cache that is closed when the test ends. */
export async function openCache(
  options: Parameters<typeof ringcache.connect>[0] = {},
): Promise<ringcache.Cache> {
  // Drop the network options, because an embedded cache has no network. test/integration covers these options on real
  // nodes.
  const { nodes, tls, auth, embedded, ...others } = options
  const isStandalone = typeof embedded === 'object' && embedded.join === undefined
  const cache = await ringcache.connect({
    ...PATIENT,
    ...others,
    embedded: isStandalone ? embedded : { regions: REGIONS },
  })
  onTestFinished(() => cache.close())
  return cache
}

/** Runs an example and returns its top-level variables and functions, and its `cache`. */
export async function run<Variables>({ code }: Example, standIns: object): Promise<Variables> {
  const asserting = code.replace(/^(.+?) \/\/ => (.+)$/gm, 'expect($1).toEqual($2)')
  const { code: outputText } = await transform(asserting.replace(/^import .*$/gm, ''), {
    loader: 'ts',
  })
  const declared = [...code.matchAll(/^(?:const|(?:async )?function) (\w+)/gm)].map(([, name]) => name)
  const builtIns = { serialize: v8.serialize, deserialize: v8.deserialize, createServer, once }
  const imports = { ...ringcache, ...testing, ...builtIns, z, avro, connect: openCache }
  const scope = { ...imports, expect, cache: await openCache(), ...standIns }
  const body = `return (async () => { ${outputText}; return { cache, ${declared.join(', ')} } })()`
  return new Function(...Object.keys(scope), body)(...Object.values(scope))
}
