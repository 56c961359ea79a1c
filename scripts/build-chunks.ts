/**
 * Groups modules so that a node loads few files at startup, however many entry points the package has.
 *
 * esbuild creates a chunk file for each set of entry points that share a module, and every dynamic import is an entry
 * point. To get fewer chunks, the modules needed at startup are put into groups. Importing one module of a group
 * imports the whole group, so each group becomes one file.
 *
 * Four kinds of importer are distinguished: the CLI, the client, the core of a node, and the entry points that do not
 * load that core. Two modules share a group if they have the same importers and need the same npm packages. Grouping
 * therefore never makes an entry point load an extra package or the core.
 *
 * The groups add no import cycle, because a group imports only groups that have more importers or need fewer packages.
 */

import fs from 'node:fs'
import path from 'node:path'

const STATIC_IMPORT = /^(?:import|export) (?:[^'"\n]* from )?['"]([^'"]+)['"]/gm
const DYNAMIC_IMPORT = /\bimport\(['"](\.[^'"]+)['"]\)/g

interface Module {
  readonly imports: readonly string[]
  /** The modules that are imported on demand. */
  readonly later: readonly string[]
  readonly packages: readonly string[]
}

/** Reads the import graph of all modules that are reachable from `entries`, from the output of tsc. */
function readModules(entries: readonly string[]): Map<string, Module> {
  const modules = new Map<string, Module>()
  const files = new Set(entries)
  for (const file of files) {
    const text = fs.readFileSync(file, 'utf8')
    const named = (pattern: RegExp) => [...text.matchAll(pattern)].map(([, name = '']) => name)
    const own = (names: string[]) =>
      names.filter((name) => name.startsWith('.')).map((name) => path.resolve(path.dirname(file), name))
    const imported = named(STATIC_IMPORT)
    const module = {
      imports: own(imported),
      later: own(named(DYNAMIC_IMPORT)),
      packages: imported.filter((name) => !/^(\.|node:)/.test(name)),
    }
    modules.set(file, module)
    for (const other of [...module.imports, ...module.later]) files.add(other)
  }
  return modules
}

export function groupModules(
  entries: readonly string[],
  { command, client, core, node }: Record<'command' | 'client' | 'core' | 'node', string>,
): { groups: string[][]; groupsImportedBy: (file: string) => number[] } {
  const modules = readModules(entries)
  const loadedBy = (...roots: string[]) => {
    const loaded = new Set(roots)
    for (const file of loaded) for (const other of modules.get(file)?.imports ?? []) loaded.add(other)
    return loaded
  }
  const all = [...entries, ...[...modules.values()].flatMap(({ later }) => later)]
  const light = all.filter((entry) => !loadedBy(entry).has(core))
  const users = [loadedBy(command), loadedBy(client), loadedBy(core), loadedBy(...light)]

  const byKind = Map.groupBy([...loadedBy(command, node)].sort(), (file) => {
    const packages = new Set([...loadedBy(file)].flatMap((other) => modules.get(other)?.packages ?? []))
    return JSON.stringify([users.map((loaded) => loaded.has(file)), [...packages].sort()])
  })
  const groups = [...byKind.values()]
  const groupOf = new Map(groups.flatMap((files, index) => files.map((file) => [file, index])))
  const groupsImportedBy = (file: string) => {
    const imported = new Set(modules.get(file)?.imports.map((other) => groupOf.get(other)))
    return [...imported].filter((group) => group !== undefined).filter((group) => group !== groupOf.get(file))
  }
  return { groups, groupsImportedBy }
}
