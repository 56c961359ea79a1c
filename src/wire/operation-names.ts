/**
 * Maps protocol operations to the names of the client methods that applications call. An unlisted operation has the
 * same name as its method.
 */

const CALLS: Readonly<Record<string, string>> = {
  fetch: 'getOrSet: read',
  lease: 'getOrSet: lease',
  fill: 'getOrSet: write',
  rewrite: 'reencrypt',
  invalidate: 'invalidateTags',
  invalidateAnnounced: 'invalidateTags',
  announce: 'invalidateTags',
  findPattern: 'scan',
  findPrefix: 'clear',
  stamps: 'warm',
  store: 'set',
  amend: 'set',
  storeDeletion: 'delete',
}

/** Formats the method name and any error of an operation, for a row in the list of slow calls. */
export function callText({
  operation,
  error,
}: {
  readonly operation: string
  readonly error: string
}): string {
  const call = CALLS[operation] ?? operation
  return error === '' ? call : `${call} (${error})`
}
