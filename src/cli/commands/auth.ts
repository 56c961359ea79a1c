/** `ringcache auth`: revokes and restores credentials. */

import { InvalidArgumentError } from 'commander'
import { systemClock } from '../../adapters/system/clock.ts'
import type { RevokedReply } from '../../wire/services/admin.ts'
import { duration } from '../arguments/quantities.ts'
import { Command } from '../command.ts'
import { ClusterCommand, type SharedOptions } from '../connection/connection.ts'
import { print } from '../terminal/output.ts'
import { shownText } from '../terminal/shown-text.ts'
import { table } from '../terminal/table.ts'

const ID =
  'a caller name, a token id (jti), the hash of a static token, or the SHA-256 fingerprint of a certificate'

export function authCommand(): Command {
  return new Command('auth')
    .description('Revoke and restore credentials.')
    .addCommand(revokeCommand())
    .addCommand(restoreCommand())
    .addCommand(listCommand())
}

function revokeCommand(): Command {
  return new ClusterCommand('revoke')
    .description('Revoke a credential and close the streams that use it.')
    .example('old-app --until 30d')
    .argument('<id>', ID)
    .option(
      '--until <time>',
      'when the credential expires, as a date (2027-01-31) or a duration (8h); the revocation is removed at that time',
      timeOf,
    )
    .adminAction(async (api, options: SharedOptions & { readonly until?: number }, id: string) => {
      const reply = await api.revokeCredential({ id, untilMs: options.until ?? 0 })
      print(options, reply, () => `${shownText(id)} is revoked`)
    })
}

function restoreCommand(): Command {
  return new ClusterCommand('restore')
    .description('Accept a revoked credential again.')
    .example('old-app')
    .argument('<id>', ID)
    .adminAction(async (api, options, id: string) => {
      print(options, await api.restoreCredential({ id }), () => `${shownText(id)} is accepted again`)
    })
}

function listCommand(): Command {
  return new ClusterCommand('revoked')
    .description('List the revoked credentials.')
    .adminAction(async (api, options) => {
      const reply = await api.listRevoked({})
      print(options, reply, () => listText(reply))
    })
}

function listText({ revoked }: RevokedReply): string {
  if (revoked.length === 0) return 'no credential is revoked'
  const rows = revoked.map(({ id, untilMs }) => [id, untilMs === 0 ? '' : new Date(untilMs).toISOString()])
  return table(['CREDENTIAL', 'UNTIL'], rows)
}

/** Parses a date, or a duration from now, into milliseconds since the Unix epoch. */
function timeOf(text: string): number {
  if (/^\d{4}-\d\d/.test(text)) {
    const ms = Date.parse(text)
    if (Number.isFinite(ms)) return ms
    throw new InvalidArgumentError('Write a time such as 2027-01-31 or 2027-01-31T18:00Z.')
  }
  return Math.floor(systemClock.wallMs() + duration(text))
}
