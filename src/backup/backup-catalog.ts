/**
 * Lists and removes the backups in a location.
 */

import type { Clock } from '../kernel/clock.ts'
import { CacheError, invalidArgument, toCacheError } from '../kernel/errors.ts'
import type { BackupStore } from '../snapshot/backup-store.ts'
import { deletableSnapshots } from '../snapshot/retention.ts'
import {
  type BackupBeginning,
  beginningName,
  checkBackupName,
  findDescribed,
  lossOf,
  MANIFEST,
  manifestName,
} from './backup-manifest.ts'
import { callOptions, findManifest } from './backup-reader.ts'
import type { BackupListing, BackupRetention } from './cluster-backups.ts'

const BACKUPS_MAX = 1000
/** The number of manifests that are read in parallel. */
const READS = 8
/** Incomplete backups of this cluster are removed once nothing was added for this long. */
const INCOMPLETE_FOR_MS = 24 * 3_600_000

interface Found {
  readonly name: string
  hasManifest: boolean
  bytes: number
  oldestMs: number
  newestMs: number
}

/**
 * Lists the backups in a store, newest first.
 * @throws CacheError OVERLOADED if there are too many backups, or any error of the store
 */
export async function listBackups(store: BackupStore, signal?: AbortSignal): Promise<BackupListing[]> {
  const found = new Map<string, Found>()
  for await (const { name: object, bytes, modifiedMs } of store.list('', callOptions(signal))) {
    const slash = object.indexOf('/')
    // Ignore objects that do not belong to a backup.
    if (slash < 0 || !isBackupObject(object.slice(slash + 1))) continue
    const name = object.slice(0, slash)
    const one = found.getOrInsertComputed(name, () => ({
      name,
      hasManifest: false,
      bytes: 0,
      oldestMs: modifiedMs,
      newestMs: 0,
    }))
    one.bytes += bytes
    one.oldestMs = Math.min(one.oldestMs, modifiedMs)
    one.newestMs = Math.max(one.newestMs, modifiedMs)
    if (object === manifestName(name)) one.hasManifest = true
    if (found.size > BACKUPS_MAX)
      throw new CacheError(
        'OVERLOADED',
        `there are more than ${BACKUPS_MAX} backups in ${store.where}: delete some, or use another prefix`,
      )
  }
  const listings: BackupListing[] = []
  const open = [...found.values()]
  await Promise.all(
    Array.from({ length: READS }, async () => {
      for (let one = open.pop(); one !== undefined; one = open.pop())
        listings.push(await describe(store, one, signal))
    }),
  )
  return listings.sort((a, b) => b.startedMs - a.startedMs)
}

/**
 * Deletes a backup. The manifest is removed first, so that a crash cannot leave a half-deleted backup that looks valid.
 * @throws CacheError INVALID_ARGUMENT if the backup does not exist
 */
export async function deleteBackup(store: BackupStore, name: string, signal?: AbortSignal): Promise<void> {
  checkBackupName(name)
  const objects: string[] = []
  for await (const { name: object } of store.list(`${name}/`, callOptions(signal)))
    if (isBackupObject(object.slice(name.length + 1))) objects.push(object)
  if (objects.length === 0)
    throw invalidArgument(
      `there is no backup ${name} in ${store.where}: \`backup list\` shows the existing ones`,
    )
  const manifest = manifestName(name)
  if (objects.includes(manifest)) await store.delete([manifest], callOptions(signal))
  const rest = objects.filter((object) => object !== manifest && object !== beginningName(name))
  await store.delete(rest, callOptions(signal))
  // Delete `begun.json` last, because it identifies the remaining objects as part of a backup.
  await store.delete([beginningName(name)], callOptions(signal))
}

/**
 * Deletes this cluster's backups that the retention rules no longer keep, and its unfinished backups that have not been
 * written to for a day.
 * @returns the names of the deleted backups
 */
export async function pruneBackups(
  store: BackupStore,
  clusterId: string,
  retention: BackupRetention,
  clock: Clock,
  signal?: AbortSignal,
): Promise<string[]> {
  const nowMs = clock.wallMs()
  const { prefix = '' } = retention
  const own = (await listBackups(store, signal)).filter(
    (one) => one.clusterId === clusterId && one.name.startsWith(prefix),
  )
  const complete = own
    .filter(({ state }) => state === 'complete')
    .toReversed()
    .map(({ name, finishedMs }) => ({ id: name, base: null, finishedMs }))
  const abandoned = own.filter(
    ({ state, finishedMs }) => state === 'incomplete' && nowMs - finishedMs > INCOMPLETE_FOR_MS,
  )
  const names = [...deletableSnapshots(complete, retention, nowMs), ...abandoned.map(({ name }) => name)]
  for (const name of names) await deleteBackup(store, name, signal)
  return names
}

async function describe(
  store: BackupStore,
  found: Found,
  signal: AbortSignal | undefined,
): Promise<BackupListing> {
  const { name, hasManifest, bytes, oldestMs, newestMs } = found
  const base = {
    name,
    startedMs: oldestMs,
    finishedMs: newestMs,
    clusterId: '',
    clusterName: '',
    entries: 0,
    storedBytes: bytes,
    reason: '',
  }
  try {
    const manifest = hasManifest ? await findManifest(store, name, signal) : undefined
    if (manifest !== undefined) {
      const { startedMs, finishedMs, clusterId, clusterName, entries } = manifest
      const reason = lossOf(manifest) ?? ''
      const state = reason === '' ? 'complete' : 'partial'
      return { ...base, state, startedMs, finishedMs, clusterId, clusterName, entries, reason }
    }
    const begun = await findDescribed<BackupBeginning>(store, beginningName(name), callOptions(signal))
    const { clusterId = '', clusterName = '', startedMs = oldestMs } = begun?.value ?? {}
    const reason = 'it has no manifest: the backup is still running or was interrupted'
    return { ...base, state: 'incomplete', startedMs, clusterId, clusterName, reason }
  } catch (error) {
    const { code, message } = toCacheError(error)
    if (code !== 'DATA_LOSS' && code !== 'VERSION_MISMATCH') throw error
    return { ...base, state: 'unusable', reason: message }
  }
}

/** Returns whether an object belongs to a backup. `rest` is the object's name after the leading `<backup name>/`. */
function isBackupObject(rest: string): boolean {
  return rest === MANIFEST || rest === 'begun.json' || /^parts\/[^/]+\.(data|json)$/.test(rest)
}
