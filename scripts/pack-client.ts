/**
 * `npm run pack:client` builds the package ringcache-client from the build of ringcache, packs it into the current
 * folder, and prints the name of the file. Both packages have the same layout, version and type declarations.
 *
 * client-package.json lists the entry points, and the modules of src/client that src/client-package replaces. msgpackr,
 * lru-cache and croner are bundled, so the package has no dependencies.
 */

import { execFileSync } from 'node:child_process'
import fs from 'node:fs'
import os from 'node:os'
import path from 'node:path'
import { fileURLToPath } from 'node:url'
import type { BuildOptions, Plugin } from 'esbuild'
import clientPackage from './client-package.json' with { type: 'json' }
import { type Conditions, root, manifest as whole } from './manifest.ts'
import { prepare, runScript } from './prepare.ts'

await runScript(prepare)
// esbuild is imported late, because `prepare` may have to install it first.
const { build } = await import('esbuild')
const { finishBundles, writeLicences } = await import('./build-output.ts')

const dist = path.join(root, 'dist')
const { entries, replaced } = clientPackage
/** The path of each entry point in dist without its file extension, such as `integrations/keyv`, by its export name. */
const places = new Map(
  entries.map((name) => [name, /commonjs\/(.+)\.js$/.exec(whole.exports[name]?.require?.default ?? '')?.[1]]),
)
const { jose: _onlyForNodes, ...peers }: Record<string, unknown> = {
  ...whole.peerDependenciesMeta,
  'lz4-napi': { optional: true },
}

const settings = {
  bundle: true,
  external: Object.keys(peers),
  metafile: true,
  platform: 'node',
  target: 'node26',
  charset: 'ascii',
  legalComments: 'none',
  logLevel: 'warning',
} satisfies BuildOptions

const replacements: Plugin = {
  name: 'replacements',
  setup({ onResolve }) {
    onResolve({ filter: new RegExp(`/(${replaced.join('|')})\\.js$`) }, ({ path: name }) => ({
      path: path.join(dist, 'client-package', path.basename(name)),
    }))
    // The ECMAScript builds of these libraries are taken, because an application's ECMAScript bundle has no `require`.
    // This build of msgpackr also leaves out the native addon.
    onResolve({ filter: /^(msgpackr|lru-cache)$/ }, ({ path: name }) => ({
      path: fileURLToPath(import.meta.resolve(name === 'msgpackr' ? 'msgpackr/pack' : name)),
    }))
  },
}

/**
 * Builds the ECMAScript modules. esbuild creates a chunk for each set of entry points that share a module. Here, all
 * entry points and all dynamically imported modules also import the main module, so that the client stays in one file.
 */
async function buildModules(target: string): Promise<void> {
  const main = path.join(dist, 'index.js')
  const entryPoints = Object.fromEntries(
    [...places].map(([name, place]) => [
      name === '.' ? 'index' : name.slice(2),
      path.join(dist, `${place}.js`),
    ]),
  )
  const withMain: Plugin = {
    name: 'with-main',
    setup({ onResolve, onLoad }) {
      const importers = new Set(Object.values(entryPoints).filter((file) => file !== main))
      onResolve({ filter: /^\./ }, ({ path: name, kind, resolveDir }) => {
        if (kind !== 'dynamic-import') return undefined
        // A dynamic import of `connect` takes it from the main module, which must not import itself.
        if (name.endsWith('/client/connect.js')) return { path: main }
        importers.add(path.resolve(resolveDir, name))
        return undefined
      })
      onLoad({ filter: /\.js$/ }, ({ path: file }) =>
        importers.has(file)
          ? { contents: `import ${JSON.stringify(main)}\n${fs.readFileSync(file, 'utf8')}` }
          : undefined,
      )
    },
  }
  const outdir = path.join(target, 'lib')
  const plugins = [replacements, withMain]
  const { metafile } = await build({
    ...settings,
    entryPoints,
    outdir,
    format: 'esm',
    splitting: true,
    plugins,
  })
  await finishBundles(metafile)
  writeLicences(outdir, [metafile])
}

/** Builds the bundle for tools that cannot load ECMAScript modules. It has the form that build-commonjs.ts describes. */
async function buildCommonJs(target: string): Promise<void> {
  const lines = [...places.values()].map((place) => `exports['${place}'] = () => require('./${place}.js')`)
  await build({
    ...settings,
    stdin: { contents: lines.join('\n'), resolveDir: dist },
    outfile: path.join(target, 'commonjs', 'ringcache.cjs'),
    format: 'cjs',
    minifyWhitespace: true,
    lineLimit: 160,
    supported: { 'dynamic-import': false },
    define: { 'import.meta.url': '__filename' },
    plugins: [replacements],
  })
}

/** Copies the small CommonJS entry files and the declarations that they need from the build of ringcache. */
function copyUnchanged(target: string): void {
  const ofEntries = (ending: string) => [...places.values()].map((place) => `commonjs/${place}${ending}`)
  const declarations = new Set(ofEntries('.d.ts'))
  for (const name of declarations) {
    const text = fs.readFileSync(path.join(dist, name), 'utf8')
    for (const [, imported] of text.matchAll(/(?:from |import[( ])['"](\.[^'"]+)\.js['"]/g))
      declarations.add(path.posix.join(path.posix.dirname(name), `${imported}.d.ts`))
  }
  const others = [
    'commonjs/package.json',
    'integrations/next/edge.js',
    ...['.js', '.d.mts'].flatMap(ofEntries),
  ]
  for (const name of [...declarations, ...others]) fs.cpSync(path.join(dist, name), path.join(target, name))
}

function manifest(): object {
  const { version, license, type, engines, main, types } = whole
  // With the condition `module`, bundlers take the ECMAScript modules also for `require`. They would fail on the
  // CommonJS bundle, which requires the optional libraries of all integrations.
  const conditionsOf = ({ require, default: module, ...first }: Conditions = {}) => ({
    ...first,
    require: { types: require?.types, module, default: require?.default },
    default: module,
  })
  return {
    name: 'ringcache-client',
    version,
    description:
      'The client of ringcache, a distributed in-memory cache, without native code or dependencies.',
    license,
    type,
    engines,
    main,
    types,
    exports: {
      ...Object.fromEntries(entries.map((name) => [name, conditionsOf(whole.exports[name])])),
      './package.json': './package.json',
    },
    peerDependenciesMeta: peers,
  }
}

const destination = process.env['INIT_CWD'] ?? process.cwd()
const folder = fs.mkdtempSync(path.join(os.tmpdir(), 'ringcache-client-'))
try {
  const target = path.join(folder, 'dist')
  await buildModules(target)
  await buildCommonJs(target)
  copyUnchanged(target)
  fs.writeFileSync(path.join(folder, 'package.json'), `${JSON.stringify(manifest(), undefined, 2)}\n`)
  fs.copyFileSync(path.join(root, 'LICENSE'), path.join(folder, 'LICENSE'))
  fs.copyFileSync(path.join(root, 'src', 'client-package', 'README.md'), path.join(folder, 'README.md'))
  // Windows can start npm only through a shell, which would split a path at its spaces.
  const isWindows = process.platform === 'win32'
  execFileSync('npm', ['pack', '--loglevel=error', isWindows ? `"${folder}"` : folder], {
    cwd: destination,
    stdio: 'inherit',
    shell: isWindows,
  })
} finally {
  fs.rmSync(folder, { recursive: true, force: true })
}
