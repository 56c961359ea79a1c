/**
 * Tests that the layer check finds forbidden imports, by applying this repository's rules to a small generated source
 * tree. `npm run check` checks the real source tree.
 */

import { cpSync, mkdirSync, symlinkSync, writeFileSync } from 'node:fs'
import { dirname, join, resolve } from 'node:path'
import { beforeAll, describe, expect, it } from 'vitest'
import { checkLayers, type LayerReport, layerProblems } from '../../../scripts/check/layers.ts'
import { folderForSuite } from '../../support/runner/temporary-folder.ts'

const root = resolve(import.meta.dirname, '../../..')
const RULES = ['package.json', 'tsconfig.json', '.dependency-cruiser.cjs', 'scripts/client-package.json']

/** Files that each break one rule, with a pattern for the expected violation message. */
const WRONG: readonly (readonly [file: string, text: string, violation: RegExp])[] = [
  [
    'src/kernel/canary.ts',
    "import '../wire/frames.ts'",
    /layer-kernel: src\/kernel\/canary\.ts → src\/wire\/frames\.ts/,
  ],
  [
    'src/engine/canary.ts',
    "import type { Topology } from '../topology/topology.ts'\nexport type T = Topology",
    /layer-engine: src\/engine\/canary\.ts → src\/topology\/topology\.ts/,
  ],
  [
    'src/client/canary.ts',
    "import '../node/canary-port.ts'",
    /layer-client: src\/client\/canary\.ts → src\/node\//,
  ],
  [
    'src/node/canary.ts',
    "import '../adapters/canary.ts'",
    /layer-node: src\/node\/canary\.ts → src\/adapters\/canary\.ts/,
  ],
  [
    'src/adapters/canary.ts',
    "import '../snapshot/canary-port.ts'",
    /adapters-see-types: src\/adapters\/canary\.ts → src\/snapshot\/canary-port\.ts/,
  ],
  [
    'src/adapters/canary-node.ts',
    "import type {} from '../node/canary-port.ts'",
    /layer-adapters: src\/adapters\/canary-node\.ts → src\/node\/canary-port\.ts/,
  ],
  [
    'src/adapters/canary-client.ts',
    "import type {} from '../client/canary.ts'",
    /layer-adapters: src\/adapters\/canary-client\.ts → src\/client\/canary\.ts/,
  ],
  [
    'src/node/feature/canary.ts',
    "import './process-module.ts'",
    /node-core-without-process: src\/node\/feature\/canary\.ts → src\/node\/feature\/process-module\.ts/,
  ],
  ['src/topology/canary.ts', "import 'node:fs'", /outside-world: src\/topology\/canary\.ts → /],
  [
    'src/replication/canary.ts',
    "import '@grpc/grpc-js'",
    /packages-replication: src\/replication\/canary\.ts → /,
  ],
  ['src/wire/canary.ts', "import './canary-back.ts'", /no-cycles: src\/wire\/canary/],
  ['src/wire/canary-back.ts', "import './canary.ts'", /no-cycles: src\/wire\/canary/],
  [
    'src/kernel/canary-alone.ts',
    'export const alone: number = 1',
    /no-orphans: src\/kernel\/canary-alone\.ts/,
  ],
  ['src/strange/canary.ts', "import '../kernel/clock.ts'", /known-layers: src\/strange\/canary\.ts/],
  ['src/kernel/canary-missing.ts', "import './nowhere.ts'", /resolvable: src\/kernel\/canary-missing\.ts → /],
  [
    'src/client/canary-far.ts',
    "import '../adapters/grpc/server/canary.ts'",
    /client-package: src\/client\/canary-far\.ts → src\/adapters\/grpc\/server\//,
  ],
  ['bench/canary.ts', "import '../test/canary-right.ts'", /bench-apart-from-test: bench\/canary\.ts/],
  ['test/canary.ts', "import '../bench/canary.ts'", /test-apart-from-bench: test\/canary\.ts/],
  ['test/harness/canary.ts', "import '../../test/canary.ts'", /bench-apart-from-test: test\/harness\//],
]
/** Files that break no rule. */
const RIGHT: readonly (readonly [file: string, text: string])[] = [
  ['src/index.ts', "import './client/canary-far.ts'"],
  ['src/adapters/grpc/server/canary.ts', 'export const port = 1'],
  ['src/kernel/clock.ts', 'export type Clock = number'],
  ['src/wire/frames.ts', "import '../kernel/clock.ts'"],
  ['src/topology/topology.ts', "import '../wire/frames.ts'\nexport type Topology = number"],
  ['src/node/canary-port.ts', "import '../kernel/clock.ts'"],
  [
    'src/adapters/canary-right.ts',
    "import type {} from '../snapshot/canary-port.ts'\nimport 'node:net'\nimport '@grpc/grpc-js'",
  ],
  ['test/canary-right.ts', "import '../src/kernel/clock.ts'"],
  ['src/snapshot/canary-port.ts', "import '../kernel/clock.ts'"],
  ['src/node/feature/process-module.ts', "import '../../adapters/canary-right.ts'"],
  ['src/cli/canary.ts', "import '../adapters/canary-right.ts'"],
  ['src/wire/canary-pure.ts', "import 'node:buffer'\nimport '../kernel/clock.ts'"],
]

describe('the layer check', () => {
  const copy = folderForSuite()
  let report: LayerReport

  beforeAll(() => {
    for (const name of RULES) cpSync(join(root, name), join(copy, name))
    symlinkSync(join(root, 'node_modules'), join(copy, 'node_modules'))
    for (const [file, text] of [...WRONG, ...RIGHT]) {
      mkdirSync(dirname(join(copy, file)), { recursive: true })
      writeFileSync(join(copy, file), `${text}\n`)
    }
    report = checkLayers(copy)
  })

  it.each(WRONG)('reports the violation in %s', (_, __, violation) => {
    expect(report.violations).toContainEqual(expect.stringMatching(violation))
  })

  it.each(RIGHT)('allows %s', (file) => {
    expect(report.violations.filter((line) => line.includes(`: ${file} → `))).toEqual([])
  })

  it('has checked every module', () => {
    expect(layerProblems({ ...report, violations: [] })).toEqual([])
  })

  it('fails if it checked fewer modules than exist', () => {
    expect(layerProblems({ violations: [], modulesCruised: 0, modulesExpected: 0 })).toHaveLength(1)
    expect(layerProblems({ violations: [], modulesCruised: 5, modulesExpected: 6 })).toEqual([
      expect.stringContaining('only 5 of the 6 modules'),
    ])
    expect(layerProblems({ violations: [], modulesCruised: 6, modulesExpected: 6 })).toEqual([])
  })
})
