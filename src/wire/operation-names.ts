/** Names operations of the protocol after the calls that applications make. Those that are not listed have the same name. */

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
  store: 'set',
  amend: 'set',
  storeDeletion: 'delete',
}

/** For a row in a list of slow calls. */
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
