/** `ringcache auth`: credentials that the cluster does not accept any more. */

import { Command, InvalidArgumentError } from 'commander'
import { systemClock } from '../../adapters/system/clock.ts'
import type { AdminApi } from '../../wire/admin.ts'
import type { RevokedReply } from '../../wire/admin-credentials.ts'
import { duration } from '../arguments/quantities.ts'
import { type SharedOptions, withCluster, withSharedOptions } from '../connection/connection.ts'
import { print } from '../terminal/output.ts'
import { shownText } from '../terminal/shown-text.ts'
import { table } from '../terminal/table.ts'

const ID =
  'the name of a caller, the id of a token (jti), the hash of a static token, or the SHA-256 of a certificate'

export function authCommand(): Command {
  return new Command('auth')
    .description('Revoke credentials of clients and operators.')
    .addCommand(revokeCommand())
    .addCommand(restoreCommand())
    .addCommand(listCommand())
}

function revokeCommand(): Command {
  return withSharedOptions(new Command('revoke'))
    .description('Refuse a credential from now on, and end the streams that use it.')
    .argument('<id>', ID)
    .option(
      '--until <time>',
      'when the credential ends on its own, such as 2027-01-31, or 8h from now; then the revocation is forgotten',
      timeOf,
    )
    .action(async (id: string, options: SharedOptions & { readonly until?: number }) => {
      await show(
        options,
        (api) => api.revokeCredential({ id, untilMs: options.until ?? 0 }),
        `${shownText(id)} is revoked`,
      )
    })
}

function restoreCommand(): Command {
  return withSharedOptions(new Command('restore'))
    .description('Accept a revoked credential again.')
    .argument('<id>', ID)
    .action(async (id: string, options: SharedOptions) => {
      await show(options, (api) => api.restoreCredential({ id }), `${shownText(id)} is accepted again`)
    })
}

function listCommand(): Command {
  return withSharedOptions(new Command('revoked'))
    .description('List the revoked credentials.')
    .action(async (options: SharedOptions) => {
      await show(options, (api) => api.listRevoked({}))
    })
}

async function show(
  options: SharedOptions,
  call: (api: AdminApi) => Promise<RevokedReply>,
  done?: string,
): Promise<void> {
  await withCluster(options, async (api) => {
    const reply = await call(api)
    print(options, reply, () => done ?? listText(reply))
  })
}

function listText({ revoked }: RevokedReply): string {
  if (revoked.length === 0) return 'no credential is revoked'
  const rows = revoked.map(({ id, untilMs }) => [id, untilMs === 0 ? '' : new Date(untilMs).toISOString()])
  return table(['CREDENTIAL', 'UNTIL'], rows)
}

/** Milliseconds since the Unix epoch. */
function timeOf(text: string): number {
  if (/^\d{4}-\d\d/.test(text)) {
    const ms = Date.parse(text)
    if (Number.isFinite(ms)) return ms
    throw new InvalidArgumentError('Write a time such as 2027-01-31 or 2027-01-31T18:00Z.')
  }
  return Math.floor(systemClock.wallMs() + duration(text))
}
