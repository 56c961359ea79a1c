/**
 * Checks the import rules of .dependency-cruiser.cjs by running dependency-cruiser. The check also fails if the tool
 * saw fewer modules than src has files. That happens when the tool cannot load the installed TypeScript version, and
 * would otherwise look like a success.
 *
 * The rules refuse every import that they do not list, including npm packages and the modules of Node.js that reach
 * outside the process. A test puts wrong imports into a copy of the tree, and expects this check to find each of them.
 */

import { execFileSync } from 'node:child_process'
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'

export interface LayerReport {
  /** One line per violation, `rule: from → to`. */
  readonly violations: readonly string[]
  /** The number of modules in src that dependency-cruiser checked. */
  readonly modulesCruised: number
  /** The number of TypeScript files in src. */
  readonly modulesExpected: number
}

interface CruisedModule {
  readonly source: string
  readonly dependencies: readonly { readonly resolved: string; readonly dependencyTypes: readonly string[] }[]
}

interface CruiseResult {
  readonly modules: readonly CruisedModule[]
  readonly summary: {
    readonly violations: readonly {
      readonly from: string
      readonly to: string
      readonly rule: { readonly name: string }
    }[]
  }
}

const TREES = ['src', 'test', 'bench', 'scripts', 'examples']
/** The code that only nodes and their tools run, and the packages that only they need. */
const NODE_SIDE =
  /^src\/(wire\/peers|admin|backup|cli|config|consensus|control|engine|membership|node|proxy|replication|server|snapshot|testing)\/|^src\/adapters\/(?!grpc|keys|postgres|system|tls)|^src\/adapters\/grpc\/server\/|node_modules\/(@grpc\/|grpc-|commander|koffi|level|pino|wasmoon|yaml)/
const OUTPUT_BYTES_MAX = 256 * 1024 * 1024

/** Checks the project in `root`, which contains .dependency-cruiser.cjs, tsconfig.json and node_modules. */
export function checkLayers(root: string): LayerReport {
  const cruiser = join(root, 'node_modules/dependency-cruiser/bin/dependency-cruiser.mjs')
  const trees = TREES.filter((tree) => existsSync(join(root, tree)))
  // An exception here means that dependency-cruiser could not run, because its JSON reporter exits with 0 even when it
  // finds violations.
  const output = execFileSync(process.execPath, [cruiser, '--output-type', 'json', ...trees], {
    cwd: root,
    encoding: 'utf8',
    maxBuffer: OUTPUT_BYTES_MAX,
    stdio: ['ignore', 'pipe', 'inherit'],
  })
  const result = JSON.parse(output) as CruiseResult
  return {
    violations: [
      ...result.summary.violations.map(({ rule, from, to }) => `${rule.name}: ${from} → ${to}`),
      ...clientPackageViolations(root, result.modules),
    ],
    modulesCruised: result.modules.filter(({ source }) => source.startsWith('src/')).length,
    modulesExpected: readdirSync(join(root, 'src'), { recursive: true, encoding: 'utf8' }).filter((path) =>
      path.endsWith('.ts'),
    ).length,
  }
}

/**
 * Follows all imports from the entry points of ringcache-client, and returns those that lead to the code of a node. A
 * rule of dependency-cruiser cannot do that, because the package replaces some modules.
 */
function clientPackageViolations(root: string, modules: readonly CruisedModule[]): string[] {
  const read = <T>(file: string): T => JSON.parse(readFileSync(file, 'utf8'))
  const { entries, replaced } = read<Record<'entries' | 'replaced', string[]>>(
    join(root, 'scripts/client-package.json'),
  )
  const { exports } = read<{ exports: Record<string, { require: { default: string } }> }>(
    join(root, 'package.json'),
  )
  const importsOf = new Map(modules.map(({ source, dependencies }) => [source, dependencies]))
  const replacements = new Map(
    replaced.map((name) => [`src/client/${name}.ts`, `src/client-package/${name}.ts`]),
  )
  const reached = new Set(
    entries.map((name) =>
      `${exports[name]?.require.default}`.replace(/^\.\/dist\/commonjs(.*)\.js$/, 'src$1.ts'),
    ),
  )
  const violations = [...reached]
    .filter((entry) => !importsOf.has(entry))
    .map((entry) => `client-package: ${entry} is missing`)
  for (const from of reached) {
    for (const { resolved, dependencyTypes } of importsOf.get(from) ?? []) {
      if (dependencyTypes.some((type) => type === 'type-only' || type === 'type-import')) continue
      if (NODE_SIDE.test(resolved)) violations.push(`client-package: ${from} → ${resolved}`)
      else reached.add(replacements.get(resolved) ?? resolved)
    }
  }
  return violations
}

/** Returns a line for each violated import rule, and a further line if the check missed modules. */
export function layerProblems(report: LayerReport): string[] {
  const problems = [...report.violations]
  if (report.modulesExpected === 0) problems.push('src holds no TypeScript file')
  if (report.modulesCruised < report.modulesExpected) {
    problems.push(
      `only ${report.modulesCruised} of the ${report.modulesExpected} modules of src were cruised: ` +
        'does this dependency-cruiser support the installed TypeScript?',
    )
  }
  return problems
}
