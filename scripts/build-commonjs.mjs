/**
 * Completes dist after tsc. Builds dist/commonjs, for tools that cannot load ECMAScript modules, such as Jest. Node.js itself
 * loads the modules in dist for `import` and `require` alike (the condition `module-sync`), so that a process never holds
 * two copies.
 *
 * One file holds the code of all entry points and runs a module when it is first needed. Each entry point has a small file
 * beside it, and the type declarations again, because a declaration file counts as CommonJS or not by its folder.
 */

import { execFileSync } from 'node:child_process'
import fs from 'node:fs'
import path from 'node:path'
import { fileURLToPath } from 'node:url'
import { build } from 'esbuild'

const root = path.resolve(path.dirname(fileURLToPath(import.meta.url)), '..')
const dist = path.join(root, 'dist')
const target = path.join(dist, 'commonjs')
const BUNDLE = 'ringcache.cjs'

/** The entry points of package.json that are built, as paths in dist without an ending: `node/index`. */
const entries = Object.values(JSON.parse(fs.readFileSync(path.join(root, 'package.json'), 'utf8')).exports)
  .map((conditions) => /^\.\/dist\/(.+)\.d\.ts$/.exec(conditions.import?.types ?? '')?.[1])
  .filter((entry) => entry !== undefined && fs.existsSync(path.join(dist, `${entry}.js`)))

/** A module finds other files from its own place in dist. Programs of threads and processes, and the AWS SDK, are in dist/lib. */
const originalPlaces = {
  name: 'original-places',
  setup({ onLoad, onResolve }) {
    onResolve({ filter: /\/aws-sdk\.js$/ }, () => ({ path: '../lib/aws-sdk.cjs', external: true }))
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

async function bundle() {
  await build({
    stdin: {
      contents: entries
        .map((entry) => `exports[${JSON.stringify(entry)}] = () => require('./${entry}.js')`)
        .join('\n'),
      resolveDir: dist,
    },
    outfile: path.join(target, BUNDLE),
    bundle: true,
    packages: 'external',
    platform: 'node',
    format: 'cjs',
    target: 'node20.19',
    // Jest has no import() for CommonJS.
    supported: { 'dynamic-import': false },
    charset: 'utf8',
    legalComments: 'none',
    // Names stay, so that stacks can be read.
    minifyWhitespace: true,
    minifySyntax: true,
    logLevel: 'warning',
    banner: {
      js: "const moduleUrl = (file) => require('node:url').pathToFileURL(require('node:path').join(__dirname, '..', file)).href",
    },
    plugins: [originalPlaces],
  })
}

function writeEntry(entry) {
  const file = path.join(target, `${entry}.js`)
  const up = path.relative(path.dirname(file), target).split(path.sep).join('/') || '.'
  fs.mkdirSync(path.dirname(file), { recursive: true })
  fs.writeFileSync(file, `module.exports = require('${up}/${BUNDLE}')['${entry}']()\n`)
}

/** Compilers other than the newest do not find `./x.ts` beside a declaration file. */
function renameImports() {
  for (const name of fs.readdirSync(dist, { recursive: true })) {
    if (!name.endsWith('.d.ts')) continue
    const file = path.join(dist, name)
    const text = fs.readFileSync(file, 'utf8')
    const renamed = text.replace(/((?:from |import\()['"]\.[^'"]+)\.ts(?=['"])/g, '$1.js')
    if (renamed !== text) fs.writeFileSync(file, renamed)
  }
}

/** The compiler writes only what has changed, and not what `dropDeclarations` has deleted. */
function writeDeclarationsAgain() {
  fs.rmSync(path.join(dist, '.tsbuildinfo'), { force: true })
  const compiler = path.join(root, 'node_modules', 'typescript', 'bin', 'tsc')
  execFileSync(process.execPath, [compiler, '-p', 'tsconfig.build.json'], { cwd: root, stdio: 'inherit' })
  renameImports()
}

/** Deletes the declarations that no entry point reaches: nobody can import them. */
function dropDeclarations(reached) {
  for (const name of fs.readdirSync(dist, { recursive: true })) {
    const file = path.join(dist, name)
    if (name.endsWith('.d.ts') && !name.startsWith(`commonjs${path.sep}`) && !reached.has(file))
      fs.rmSync(file)
  }
}

/** Copies the declarations that the entry points reach. @returns their files */
function copyDeclarations() {
  const found = new Set(entries.map((entry) => path.join(dist, `${entry}.d.ts`)))
  for (const file of found) {
    if (!fs.existsSync(file)) writeDeclarationsAgain()
    const text = fs.readFileSync(file, 'utf8')
    for (const [, imported] of text.matchAll(/(?:from |import\()['"](\.[^'"]+)\.js['"]/g)) {
      found.add(path.resolve(path.dirname(file), `${imported}.d.ts`))
    }
    const copy = path.join(target, path.relative(dist, file))
    fs.mkdirSync(path.dirname(copy), { recursive: true })
    fs.writeFileSync(copy, text)
  }
  return found
}

fs.rmSync(target, { recursive: true, force: true })
fs.mkdirSync(target, { recursive: true })
fs.writeFileSync(path.join(target, 'package.json'), '{ "type": "commonjs" }\n')
await bundle()
for (const entry of entries) writeEntry(entry)
renameImports()
dropDeclarations(copyDeclarations())
