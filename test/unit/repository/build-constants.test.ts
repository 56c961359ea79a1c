import { execFileSync } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { withConstants } from '../../../scripts/build-constants.ts'

const FILES = new Map([
  [
    'chunk-A.js',
    'var STEP = 2;\nvar calls = 0;\nfunction next() {\n  return ++calls * STEP;\n}\nexport {\n  STEP,\n  next\n};\n',
  ],
  ['chunk-B.js', 'var late;\nfunction setLate() {\n  late = "set";\n}\nexport {\n  late,\n  setLate\n};\n'],
  [
    'main.js',
    `import {\n  STEP as STEP2,\n  next\n} from "./chunk-A.js";\nimport {\n  late,\n  setLate\n} from "./chunk-B.js";
setLate();\nconsole.log(STEP2, next(), next(), late, Buffer.from("a").length);\n`,
  ],
])

it('only the variables of a bundle that never change become constants, and the program prints the same', async () => {
  const folder = mkdtempSync(join(tmpdir(), 'ringcache-constants-'))
  onTestFinished(() => rmSync(folder, { recursive: true }))
  const rewritten = await withConstants(FILES)
  expect(rewritten.get('chunk-A.js')).toContain('const STEP = 2;\nvar calls = 0;')
  expect(rewritten.get('main.js')).toContain('const STEP2 = STEP2$, next = next$;')

  writeFileSync(join(folder, 'package.json'), '{ "type": "module" }')
  for (const [name, code] of rewritten) writeFileSync(join(folder, name), code)
  const env = { ...process.env, FORCE_COLOR: '0' }
  expect(execFileSync(process.execPath, ['main.js'], { cwd: folder, env, encoding: 'utf8' })).toBe(
    '2 2 4 set 1\n',
  )
})
