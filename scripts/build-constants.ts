/**
 * Turns the top-level variables of esbuild's output into constants, so that V8 can fold them into optimized code.
 *
 * esbuild writes `var` for each top-level class and constant. V8 has to load and check such a variable at every use, as
 * it does with every imported or exported binding. So the code of a file gets a constant of its own for each binding
 * that never changes. An import can be copied at once, because the chunks import each other without cycles.
 */

import path from 'node:path'
import { transform } from 'esbuild'

const VARIABLE = /^var ([\w$]+) = /gm
const IMPORTS = /^import \{\n([^}]+)\n\} from "\.\/(chunk-\w+\.js)";$/gm
const EXPORTS = /^export \{\n([^}]+)\n\};$/m

/** Takes the code of each file of a build, by its path, and returns the same with constants. */
export async function withConstants(files: ReadonlyMap<string, string>): Promise<Map<string, string>> {
  const changingByName = new Map<string, Set<string>>()
  for (const [file, code] of files) changingByName.set(path.basename(file), await changingVariablesOf(code))

  const rewrite = (code: string, changing = new Set<string>()) =>
    code
      .replace(VARIABLE, (start, name) => (changing.has(name) ? start : `const ${name} = `))
      .replace(IMPORTS, (statement, list, chunk) => {
        const names = pairsOf(list)
        if (names.some(([name]) => changingByName.get(chunk)?.has(name))) return statement
        const imports = names.map(([name, own]) => `${name} as ${own}$`).join(', ')
        const copies = names.map(([, own]) => `${own} = ${own}$`).join(', ')
        return `import { ${imports} } from "./${chunk}";\nconst ${copies};`
      })
      .replace(EXPORTS, (statement, list) => {
        const names = pairsOf(list)
        if (names.some(([own]) => changing.has(own))) return statement
        const copies = names.map(([own], at) => `$${at} = ${own}`).join(', ')
        return `const ${copies};\nexport { ${names.map(([, name], at) => `$${at} as ${name}`).join(', ')} };`
      })
  return new Map(
    [...files].map(([file, code]) => [
      file,
      withBuffer(rewrite(code, changingByName.get(path.basename(file)))),
    ]),
  )
}

/** Node.js defines the global `Buffer` as a getter, which optimized code would have to call at each use. */
function withBuffer(code: string): string {
  return /\bBuffer\./.test(code) ? `import { Buffer } from "node:buffer";\n${code}` : code
}

/** Finds the variables that are assigned later, by having esbuild warn about each assignment to a constant. */
async function changingVariablesOf(code: string): Promise<Set<string>> {
  const { warnings } = await transform(code.replace(VARIABLE, 'const $1 = '), { logLevel: 'silent' })
  const assigned = warnings.filter(({ id }) => id === 'assign-to-constant')
  const unset = [...code.matchAll(/^var ([\w$, ]+);$/gm)].flatMap(([, names = '']) => names.split(', '))
  return new Set([...unset, ...assigned.flatMap(({ text }) => /"(.+)"/.exec(text)?.[1] ?? [])])
}

/** Parses a list such as `a, b as c` into `[['a', 'a'], ['b', 'c']]`. */
function pairsOf(list: string): [string, string][] {
  return list.split(',').map((item) => {
    const [first = '', second = first] = item.trim().split(' as ')
    return [first, second]
  })
}
