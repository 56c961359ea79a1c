/**
 * Runs after tsc and builds dist/commonjs, for tools that cannot load ECMAScript modules, such as Jest. Node.js itself
 * loads the ECMAScript modules in dist for both `import` and `require` (the export condition `module-sync`), so a
 * process never holds two copies.
 *
 * One bundle holds the code of all entry points, and evaluates each module when it is first needed. Each entry point is
 * a small file that requires the bundle.
 *
 * dist/commonjs also holds the package's only copy of the type declarations, because ECMAScript declarations can
 * re-export CommonJS declarations, but not the other way round.
 */

import fs from 'node:fs'
import path from 'node:path'
import { build, type Plugin, transform } from 'esbuild'
import { manifest, root } from './manifest.ts'

const dist = path.join(root, 'dist')
const target = path.join(dist, 'commonjs')
const BUNDLE = 'ringcache.cjs'

/**
 * The entry points of package.json that have been built, as paths in dist without the file extension, such as
 * `node/index`.
 */
const entries = Object.values(manifest.exports)
  .map((conditions) => /^\.\/dist\/commonjs\/(.+)\.js$/.exec(conditions.require?.default ?? '')?.[1])
  .filter((entry) => entry !== undefined)
  .filter((entry) => fs.existsSync(path.join(dist, `${entry}.js`)))

/**
 * An esbuild plugin that rewrites `import.meta.url`, so that a bundled module resolves files from its original location
 * in dist. The scripts of threads and child processes, the AWS SDK and package-loaders.cjs are taken from dist/lib.
 */
const originalPlaces: Plugin = {
  name: 'original-places',
  setup({ onLoad, onResolve }) {
    onResolve({ filter: /\/aws-sdk\.js$/ }, () => ({ path: '../lib/aws-sdk.cjs', external: true }))
    onResolve({ filter: /\/package-loaders\.js$/ }, () => ({
      path: '../lib/package-loaders.cjs',
      external: true,
    }))
    onLoad({ filter: /\.js$/ }, ({ path: file }) => {
      const place = JSON.stringify(path.relative(dist, file).split(path.sep).join('/'))
      const contents = fs
        .readFileSync(file, 'utf8')
        .replaceAll(
          /new URL\('\.\/([\w-]+)\.js', import\.meta\.url\)/g,
          "new URL('./$1.js', moduleUrl('lib/'))",
        )
        .replaceAll('import.meta.url', `moduleUrl(${place})`)
      return { contents, loader: 'js' }
    })
  },
}

async function bundle(): Promise<void> {
  const { outputFiles } = await build({
    stdin: {
      contents: entries
        .map((entry) => `exports[${JSON.stringify(entry)}] = () => require('./${entry}.js')`)
        .join('\n'),
      resolveDir: dist,
    },
    write: false,
    minifyWhitespace: true,
    bundle: true,
    external: Object.keys({ ...manifest.dependencies, ...manifest.peerDependenciesMeta }),
    platform: 'node',
    format: 'cjs',
    target: 'node26',
    // Dynamic imports are converted to `require`, because Jest does not support import() in CommonJS.
    supported: { 'dynamic-import': false },
    charset: 'utf8',
    legalComments: 'none',
    logLevel: 'warning',
    banner: {
      js: "const moduleUrl = (file) => require('node:url').pathToFileURL(require('node:path').join(__dirname, '..', file)).href",
    },
    plugins: [originalPlaces],
  })
  // The comments take an eighth of the bundle, and dist/lib has them too. esbuild drops them only together with the
  // white space, so a second pass restores the layout.
  const { code } = await transform(outputFiles.map(({ text }) => text).join(''), { charset: 'utf8' })
  fs.writeFileSync(path.join(target, BUNDLE), code)
}

/** Returns the relative specifier with which the file `from` imports the file `to`, both in dist/commonjs. */
function specifier(from: string, to: string): string {
  const relative = path.posix.relative(path.posix.dirname(from), to)
  return relative.startsWith('../') ? relative : `./${relative}`
}

function writeEntry(entry: string): void {
  const file = path.join(target, `${entry}.js`)
  fs.mkdirSync(path.dirname(file), { recursive: true })
  fs.writeFileSync(file, `module.exports = require('${specifier(entry, BUNDLE)}')['${entry}']()\n`)
  const from = `from './${path.basename(file)}'\n`
  // `export *` omits the default export, so a separate line re-exports it. That line uses the declared name, because
  // `default` would refer to the whole CommonJS module.
  const name = /^export default (\w+);/m.exec(fs.readFileSync(path.join(dist, `${entry}.d.ts`), 'utf8'))?.[1]
  const named = name === undefined ? '' : `export { ${name} as default } ${from}`
  fs.writeFileSync(path.join(target, `${entry}.d.mts`), `export * ${from}${named}`)
}

/**
 * Copies the declaration files of the entry points and of all modules that they import. The imported declarations all
 * go into one flat folder, because each additional folder would add a disk block to the installed size.
 */
function copyDeclarations(): void {
  const placeOf = (name: string) => (entries.includes(name) ? name : `types/${name.replaceAll('/', '.')}`)
  fs.mkdirSync(path.join(target, 'types'))
  const names = new Set(entries)
  for (const name of names) {
    const text = fs
      .readFileSync(path.join(dist, `${name}.d.ts`), 'utf8')
      // A private member would make the classes of ringcache and ringcache-client incompatible types.
      .replace(/^ *#private;\n/gm, '')
      .replace(/(?<=(?:from |import[( ])['"])(\.[^'"]+)\.ts(?=['"])/g, (_, relative) => {
        const imported = path.posix.join(path.posix.dirname(name), relative)
        names.add(imported)
        return specifier(placeOf(name), `${placeOf(imported)}.js`)
      })
    fs.writeFileSync(path.join(target, `${placeOf(name)}.d.ts`), text)
  }
}

fs.rmSync(target, { recursive: true, force: true })
fs.mkdirSync(target, { recursive: true })
fs.writeFileSync(path.join(target, 'package.json'), '{ "type": "commonjs" }\n')
await bundle()
for (const entry of entries) writeEntry(entry)
copyDeclarations()
