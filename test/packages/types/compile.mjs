/**
 * Compiles the sample sources with each of TypeScript's module resolution modes, and also type-checks ringcache's
 * declaration files.
 */

import { spawnSync } from 'node:child_process'

const SETTINGS = [
  ['typescript', '--module', 'node16', '--moduleResolution', 'node16'],
  ['typescript', '--module', 'nodenext', '--moduleResolution', 'nodenext'],
  ['typescript', '--module', 'esnext', '--moduleResolution', 'bundler'],
  ['typescript-7', '--module', 'esnext', '--moduleResolution', 'bundler', '--types', 'node'],
]

for (const [compiler, ...settings] of SETTINGS) {
  const { status, stdout, stderr } = spawnSync(
    process.execPath,
    [
      `node_modules/${compiler}/bin/tsc`,
      ...['--noEmit', '--strict', '--target', 'es2022', '--skipLibCheck', 'false', ...settings],
      // Compile both an ECMAScript module and a CommonJS module, because they resolve to different declaration files.
      ...['module.mts', 'commonjs.cts', 'plain.ts'],
    ],
    { encoding: 'utf8' },
  )
  if (status === 0) continue
  console.error(`${compiler} ${settings.join(' ')}\n${stdout}${stderr}`)
  process.exitCode = 1
}
