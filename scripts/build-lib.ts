/**
 * Runs after tsc and builds dist/lib, which bundles the package and the `ringcache` command into a few files that load
 * in half the time. Our own code is not minified, so that users can read it and its stack traces. Code that is imported
 * on demand stays in separate files.
 *
 * Some development dependencies are bundled, with their licences: the library that creates certificates, the AWS SDK,
 * croner, and Preact and uPlot for the dashboard's page. The AWS SDK and src/client/package-loaders.ts each become one
 * CommonJS file, so that dist/commonjs can load the same copy.
 */

import fs from 'node:fs'
import path from 'node:path'
import { type BuildOptions, build, type Plugin } from 'esbuild'
import { groupModules } from './build-chunks.ts'
import { finishBundles, writeLicences } from './build-output.ts'
import { manifest, root } from './manifest.ts'

const dist = path.join(root, 'dist')
const target = path.join(dist, 'lib')

/** Matches a reference to a script that runs in a worker thread or a child process. */
const PROGRAM = /new URL\('\.\/([\w-]+)\.js', import\.meta\.url\)/g

const OWN_REQUIRE = /^(import \{ createRequire \}|const require =) .*$/gm

/** The entry points, by their file name in dist/lib. For example, `ringcache/keyv` becomes keyv.js. */
const command = path.join(dist, 'cli', 'program.js')
const modules: Record<string, string> = { program: command }
for (const [name, { require: conditions }] of Object.entries(manifest.exports)) {
  if (conditions === undefined) continue
  modules[name === '.' ? 'index' : name.slice(2)] = path.join(
    root,
    conditions.default.replace('commonjs/', ''),
  )
}
/** The scripts that run in worker threads or child processes, by name. */
const programs: Record<string, string> = {}
for (const name of fs.readdirSync(dist, { recursive: true, encoding: 'utf8' })) {
  if (!name.endsWith('.js') || /^(lib|commonjs)\W/.test(name)) continue
  const file = path.join(dist, name)
  for (const [, program = ''] of fs.readFileSync(file, 'utf8').matchAll(PROGRAM))
    programs[program] = path.join(path.dirname(file), `${program}.js`)
}

/**
 * Returns a module's source with `import.meta.url` adjusted for bundling. The scripts of threads and child processes
 * resolve to dist/lib, and other files resolve from the module's original location in dist.
 */
function placed(file: string): string {
  const place = JSON.stringify(path.relative(target, file).split(path.sep).join('/'))
  return fs
    .readFileSync(file, 'utf8')
    .replaceAll(PROGRAM, "new URL('./$1.js', import.meta.own)")
    .replaceAll('import.meta.url', `new URL(${place}, import.meta.url).href`)
    .replaceAll('import.meta.own', 'import.meta.url')
}

const places: Plugin = {
  name: 'places',
  setup({ onLoad, onResolve }) {
    onResolve({ filter: /\/aws-sdk\.js$/ }, () => ({ path: './aws-sdk.cjs', external: true }))
    onResolve({ filter: /\/package-loaders\.js$/ }, () => ({ path: './package-loaders.cjs', external: true }))
    onLoad({ filter: /\.js$/ }, ({ path: file }) => ({ contents: placed(file), loader: 'js' }))
  },
}

const { groups, groupsImportedBy } = groupModules(Object.values(modules), {
  command,
  client: path.join(dist, 'index.js'),
  core: path.join(dist, 'node', 'node-core.js'),
  node: path.join(dist, 'node', 'cache-node.js'),
})
const importsOf = (names: readonly string[] = []) =>
  names.map((name) => `\nimport ${JSON.stringify(name)}`).join('')
const grouped: Plugin = {
  name: 'grouped',
  setup({ onLoad, onResolve }) {
    onResolve({ filter: /^group:/ }, ({ path: name }) => ({ path: name.slice(6), namespace: 'group' }))
    onLoad({ filter: /^/, namespace: 'group' }, ({ path: index }) => ({
      contents: importsOf(groups[Number(index)]),
      resolveDir: dist,
    }))
    onLoad({ filter: /\.js$/ }, ({ path: file }) => ({
      contents: placed(file) + importsOf(groupsImportedBy(file).map((index) => `group:${index}`)),
      loader: 'js',
    }))
  },
}

fs.rmSync(target, { recursive: true, force: true })
const settings = {
  bundle: true,
  external: Object.keys({ ...manifest.dependencies, ...manifest.peerDependenciesMeta }),
  metafile: true,
  platform: 'node',
  format: 'esm',
  target: 'node26',
  chunkNames: '[name]-[hash]',
  // The output is pure ASCII, so that it loads faster. A single non-ASCII character would make V8 store the whole file
  // with two bytes per character.
  charset: 'ascii',
  legalComments: 'none',
  logLevel: 'warning',
  plugins: [places],
} satisfies BuildOptions
const { metafile } = await build({
  ...settings,
  entryPoints: modules,
  outdir: target,
  splitting: true,
  plugins: [grouped, places],
})
await finishBundles(metafile)
// Each script for a thread or child process is bundled as one self-contained file. Sharing code with these scripts
// would split the main build into more chunks.
await build({ ...settings, entryPoints: programs, outdir: target })
await build({
  ...settings,
  stdin: {
    // The module's `createRequire` lines are removed, because CommonJS already provides `require`.
    contents: fs
      .readFileSync(path.join(dist, 'client', 'package-loaders.js'), 'utf8')
      .replace(OWN_REQUIRE, ''),
  },
  outfile: path.join(target, 'package-loaders.cjs'),
  format: 'cjs',
})
const sdk = await build({
  ...settings,
  entryPoints: [path.join(dist, 'adapters', 'backup', 's3', 'aws-sdk.js')],
  outdir: target,
  format: 'cjs',
  outExtension: { '.js': '.cjs' },
  // The SDK is minified because it is large, but its functions and classes keep their names.
  minify: true,
  lineLimit: 160,
  keepNames: true,
  // The SDK's ECMAScript modules are preferred, because tree shaking does not work on its CommonJS modules.
  mainFields: ['module', 'main'],
  conditions: ['module'],
  // Dynamic imports are converted to `require`, because Jest does not support import() in CommonJS.
  supported: { 'dynamic-import': false },
  plugins: [],
})
const dashboard = await build({
  entryPoints: ['index.html', 'icon.svg', 'main.tsx', 'style.css'].map((name) =>
    path.join(root, 'src', 'dashboard', name),
  ),
  outdir: path.join(target, 'dashboard'),
  loader: { '.html': 'copy', '.svg': 'copy' },
  bundle: true,
  minify: true,
  metafile: true,
  format: 'esm',
  target: ['chrome111', 'firefox115', 'safari16.4'],
  legalComments: 'none',
  logLevel: 'warning',
})
writeLicences(target, [metafile, sdk.metafile, dashboard.metafile])
