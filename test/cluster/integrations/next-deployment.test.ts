/** Tests `res.revalidate` while two builds of a Next.js application run, with renders that overlap in any order. */

import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { handlerOver } from '../../../src/integrations/next/handler.ts'
import { SeededRandom } from '../../../src/kernel/random.ts'
import { createTestCluster, type TestCluster } from '../../../src/testing/index.ts'
import { sized } from '../../support/runner/test-size.ts'

const PAGE = { kind: 'PAGES' }
const BUILDS = ['old', 'old', 'new']
const SECRET_FILES: readonly Readonly<Record<string, string>>[] = [
  { 'server/preview-props.json': '{"previewModeId":"secret"}' },
  { 'server/../prerender-manifest.json': '{"notFoundRoutes":[],"preview":{"previewModeId":"secret"}}' },
  {},
]

/** Starts a process of the application, and returns the function that makes the handler of a request. */
async function instance(cluster: TestCluster, index: number, files: Readonly<Record<string, string>>) {
  const cache = await cluster.connect({}, `instance${index}`)
  const host = cluster.clientHost(`instance${index}`)
  const Handler = handlerOver({
    cache: async () => cache,
    clock: host,
    scheduler: host,
    random: new SeededRandom(index + 1),
    timeOriginMs: 0,
    warn: () => {},
    servesBuild: true,
    buildOf: async () => BUILDS[index] as string,
  })
  const missing = () => Promise.reject(new Error('ENOENT'))
  const readFile = async (path: string) => (files[path] ?? missing()) as never
  const fs = { readFile, writeFile: missing, stat: missing }
  return (_requestHeaders = {}) => new Handler({ fs, serverDistDir: 'server', _requestHeaders })
}

it('no build serves a page whose data is older than that of a finished res.revalidate', async () => {
  const step = fc.record({ kind: fc.constantFrom('visit', 'revalidate', 'finish'), at: fc.nat(2) })
  const steps = fc.array(step, { minLength: 6, maxLength: 16 })
  const property = fc.asyncProperty(fc.constantFrom(...SECRET_FILES), steps, async (files, program) => {
    const cluster = await createTestCluster({ nodes: 1 })
    try {
      const instances = []
      for (const index of BUILDS.keys()) instances.push(await instance(cluster, index, files))
      let [price, revalidatedPrice] = [0, 0]
      const renders: (() => Promise<void>)[] = []
      for (const { kind, at } of program) {
        if (kind === 'finish') await renders.splice(at % renders.length, 1)[0]?.()
        else {
          const isOnDemand = kind === 'revalidate'
          if (isOnDemand) price++
          const handler = instances[at]?.(isOnDemand ? { 'x-prerender-revalidate': 'secret' } : {})
          const hit = handler && (await cluster.run(handler.get('/tea', PAGE)))
          const page = { ...PAGE, html: String(price) }
          if (handler !== undefined && (isOnDemand || hit === null))
            renders.push(async () => {
              await cluster.run(handler.set('/tea', page, {}))
              if (isOnDemand) revalidatedPrice = Math.max(revalidatedPrice, Number(page.html))
            })
        }
        for (const request of instances) {
          const hit = await cluster.run(request().get('/tea', PAGE))
          expect(Number(hit?.value?.html ?? price)).toBeGreaterThanOrEqual(revalidatedPrice)
        }
      }
    } finally {
      cluster.close()
    }
  })
  await fc.assert(property, { numRuns: sized(12, 500) })
})
