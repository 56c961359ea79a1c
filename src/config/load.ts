/**
 * Loads the configuration of a cluster. All validation errors are reported at once, one per line, with file, line and
 * column.
 *
 * This module reads a file without a port. It reads one file before anything else exists, and a port would have only
 * one implementation.
 *
 * A `replication.factor` above the number of nodes is an error and not a warning, because the cluster could not provide
 * the requested durability.
 */

import { createReadStream, readFileSync } from 'node:fs'
import { homedir, totalmem } from 'node:os'
import { basename, dirname, join, resolve } from 'node:path'
import { CacheError } from '../kernel/errors.ts'
import { isPemInPlace } from '../kernel/secret-places.ts'
import { checkedTextOfFile } from '../kernel/text/file-text.ts'
import { withAuthPaths } from './auth.ts'
import { type ClusterConfig, complete } from './cluster-config.ts'
import { containerMemoryBytes } from './container-memory.ts'
import { contradictions } from './contradictions.ts'
import { fitMemory } from './default-memory.ts'
import { withKeyPaths } from './encryption.ts'
import { type Problem, problemText, valueAt } from './problems.ts'
import { clusterSchema } from './schema.ts'
import { withSecret } from './secret.ts'
import { objectSource, type Source, yamlSource } from './source.ts'
import type { Variables } from './variables.ts'
import { warningsOf } from './warnings.ts'

/** The details of this process and its machine that affect how a configuration is read. */
export interface Surroundings {
  /** Environment variables. */
  readonly variables: Variables
  /** The folder that `~` stands for. */
  readonly home: string
  /** The total memory that is available to the processes on this machine or in this container. */
  readonly memoryBytes: number
  /**
   * The number of nodes that share `memoryBytes`. The field is undefined for commands and embedded nodes, whose default
   * memory limit is never lowered.
   */
  readonly nodeCount?: number | undefined
}

/** The maximum number of configuration errors that one message lists. */
const PROBLEMS_MAX = 20
/** The maximum size of a configuration file. The size is limited because the whole file is read into memory. */
const FILE_BYTES_MAX = 1024 * 1024

/**
 * Loads the configuration file at `path`. Relative data folders are resolved against the file's folder.
 * @throws CacheError CONFIGURATION if the file cannot be read or has mistakes. The message names each mistake.
 */
export async function loadClusterConfig(
  path: string,
  surroundings: Surroundings = currentSurroundings(),
): Promise<ClusterConfig> {
  const text = checkedTextOfFile(await readBytes(path), basename(path))
  return resolvePathsAgainst(path, parseClusterConfig(text, basename(path), surroundings))
}

/**
 * Works like `loadClusterConfig`, but parses `text` as if it were the content of the file at `path`.
 * @throws CacheError CONFIGURATION that lists every error in the text
 */
export function parseClusterConfigAt(text: string, path: string): ClusterConfig {
  return resolvePathsAgainst(path, parseClusterConfig(text, basename(path)))
}

function resolvePathsAgainst(path: string, config: ClusterConfig): ClusterConfig {
  const folder = dirname(resolve(path))
  return withPaths(config, (one) => resolve(folder, one))
}

/**
 * Parses the text of a configuration file. `fileName` is used in error messages.
 * @throws CacheError CONFIGURATION that lists every error in the text
 */
export function parseClusterConfig(
  text: string,
  fileName: string,
  surroundings: Surroundings = currentSurroundings(),
): ClusterConfig {
  if (text.length > FILE_BYTES_MAX) throw tooLarge(fileName, 'characters')
  try {
    const { source, mistakes, explain } = yamlSource(text, fileName, surroundings.variables)
    if (mistakes.length > 0) throw invalid(mistakes, explain)
    return validate(source, surroundings)
  } catch (cause) {
    // A RangeError means that the recursive YAML parser has overflowed the stack.
    if (!(cause instanceof RangeError)) throw cause
    throw new CacheError('CONFIGURATION', `${fileName} is nested too deeply for a configuration file`, {
      cause,
    })
  }
}

/**
 * Validates a configuration object that has the same structure as cluster.yaml. Error messages use `name` in place of a
 * file name. Strings are taken literally, so `${NAME}` is not substituted.
 * @throws CacheError CONFIGURATION naming each mistake.
 */
export function resolveClusterConfig(
  value: unknown,
  name = 'configuration',
  surroundings: Surroundings = currentSurroundings(),
): ClusterConfig {
  return validate(objectSource(value, name), surroundings)
}

export function currentSurroundings(nodeCount?: number): Surroundings {
  return {
    variables: process.env,
    home: homedir(),
    memoryBytes: Math.min(containerMemoryBytes(readSystemFile), totalmem()),
    nodeCount,
  }
}

function readSystemFile(path: string): string | undefined {
  try {
    return readFileSync(path, 'latin1')
  } catch {
    return undefined
  }
}

/** @throws CacheError CONFIGURATION */
export async function readBytes(path: string): Promise<Uint8Array> {
  const chunks: Buffer[] = []
  try {
    // Read one byte more than allowed (`end` is inclusive), to detect a file that is too large.
    for await (const chunk of createReadStream(path, { end: FILE_BYTES_MAX })) chunks.push(chunk)
  } catch (cause) {
    const isFolder = cause instanceof Error && 'code' in cause && cause.code === 'EISDIR'
    const reason = isFolder ? 'it is a folder' : cause instanceof Error ? cause.message : String(cause)
    const example = isFolder ? join(path, 'cluster.yaml') : 'cluster.yaml'
    throw new CacheError(
      'CONFIGURATION',
      `the configuration ${resolve(path)} cannot be read (${reason}); pass an existing file, such as ${example}`,
      { cause },
    )
  }
  const bytes = Buffer.concat(chunks)
  if (bytes.length > FILE_BYTES_MAX) throw tooLarge(basename(path), 'bytes')
  return bytes
}

function tooLarge(fileName: string, unit: string): CacheError {
  return new CacheError(
    'CONFIGURATION',
    `${fileName} has more than ${FILE_BYTES_MAX} ${unit}, which is too large for a configuration file`,
  )
}

function validate(source: Source, { variables, home, memoryBytes, nodeCount }: Surroundings): ClusterConfig {
  const found: Problem[] = []
  const file = clusterSchema.read(source.value, [], found)
  const problems = found.filter(({ isOnlyInFile }) => source.isFile || !isOnlyInFile)
  if (file !== undefined && problems.length === 0) file.auth = withSecret(file.auth, variables, problems)
  if (file !== undefined && problems.length === 0) problems.push(...contradictions(file))
  if (file === undefined || problems.length > 0) throw invalid(problems, (one) => lineOf(one, source))
  const fitted = nodeCount && !file.memory.limit ? fitMemory(file, memoryBytes, nodeCount) : undefined
  // Skip the warning about too little memory if the limit was chosen automatically, because `fitMemory` has its own
  // warning.
  const warnings = warningsOf(file, fitted ? Number.POSITIVE_INFINITY : memoryBytes).map((one) =>
    lineOf(one, source),
  )
  const config = {
    ...complete(fitted?.file ?? file, warnings),
    ...(fitted && { memoryChoice: fitted.choice }),
  }
  return withPaths(config, (path) => path.replace(/^~(?=$|[/\\])/, () => home))
}

function lineOf(problem: Problem, source: Source): string {
  const { path, atKey, related } = problem
  const isWritten = related === undefined || valueAt(source.value, path) !== undefined
  return `${source.locate(isWritten ? path : related, atKey)}: ${problemText(problem, source.written(path))}`
}

/** Returns the configuration with `change` applied to every file and folder path. */
function withPaths(config: ClusterConfig, change: (path: string) => string): ClusterConfig {
  const { nodes, backup, auth, tls, audit, encryption } = config
  const storage = backup?.storage
  const file = (path: string): string => (isPemInPlace(path) ? path : change(path))
  return {
    ...config,
    nodes: nodes.map((node) => ({
      ...node,
      dataDir: node.dataDir === undefined ? undefined : change(node.dataDir),
    })),
    auth: withAuthPaths(auth, change),
    ...(tls && { tls: { ...tls, ca: file(tls.ca), cert: file(tls.cert), key: file(tls.key) } }),
    ...(audit?.folder === undefined ? {} : { audit: { ...audit, folder: change(audit.folder) } }),
    ...(encryption && { encryption: withKeyPaths(encryption, change) }),
    ...(storage?.type === 'directory'
      ? { backup: { ...backup, storage: { ...storage, path: change(storage.path) } } }
      : {}),
  } as ClusterConfig
}

/** Formats only the mistakes that are shown, because each of them takes a search through the file. */
function invalid<T>(mistakes: readonly T[], format: (mistake: T) => string): CacheError {
  const shown = mistakes.slice(0, PROBLEMS_MAX).map(format)
  if (mistakes.length > shown.length) shown.push(`… and ${mistakes.length - shown.length} more`)
  return new CacheError('CONFIGURATION', shown.join('\n'))
}
