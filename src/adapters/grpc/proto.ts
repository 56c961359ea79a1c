/**
 * Loads the project's .proto files. Loading takes a tenth of a second, including the import of the required packages.
 */

import { loadSync, type PackageDefinition, type ServiceDefinition } from '@grpc/proto-loader'
import { protoFolder } from './proto-folder.ts'

/**
 * Loader options that decode messages as plain objects: field names are in camel case, enum values are names, and unset
 * members of a `oneof` are omitted.
 */
const PLAIN = { longs: Number, enums: String, defaults: true }

let loadedProtos: PackageDefinition | undefined

/**
 * Loads the Cache and Admin services. Each decoded `oneof` gets an extra field that names the member which is set.
 * The files are parsed only once, because parsing would stall a node that is serving.
 * @throws CacheError CONFIGURATION if the files are missing
 */
export function loadProtos(): PackageDefinition {
  loadedProtos ??= loadSync(['cache.proto', 'admin.proto'], {
    ...PLAIN,
    includeDirs: [protoFolder()],
    oneofs: true,
  })
  return loadedProtos
}

/**
 * Loads the Admin service for clients. The loader option `oneofs` is left off, because it would add an extra field such
 * as `_sites` to the replies for each optional field.
 */
export function loadAdminService(): ServiceDefinition {
  return adminServiceOf(loadSync('admin.proto', { ...PLAIN, includeDirs: [protoFolder()] }))
}

export function cacheServiceOf(protos: PackageDefinition): ServiceDefinition {
  return protos['ringcache.v1.Cache'] as ServiceDefinition
}

export function adminServiceOf(protos: PackageDefinition): ServiceDefinition {
  return protos['ringcache.v1.Admin'] as ServiceDefinition
}
