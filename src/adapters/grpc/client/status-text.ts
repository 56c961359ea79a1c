/**
 * Extracts the reason, such as `connect ECONNREFUSED 127.0.0.1:7401`, from grpc-js's message about a failed connection.
 */

const NO_CONNECTION = /^No connection established\. Last error: (?:Error: )?(.*?)\. Resolution note: ?(.*)$/s
/** Matches the error of a stream that was opened while its connection was still being established. */
const NEVER_OPENED = /^The pending stream has been canceled \(caused by: (.+)\)$/s

/** @param details the details of a gRPC status */
export function statusText(details: string): string {
  const cause = NEVER_OPENED.exec(details)?.[1]
  if (cause !== undefined) return cause
  const match = NO_CONNECTION.exec(details)
  if (match === null) return details.replace(/\.? Resolution note: ?$/, '')
  const parts = [match[1], match[2]].filter((part) => part !== undefined && part !== '' && part !== 'null')
  return parts.length === 0 ? 'no connection' : parts.join('; ')
}
