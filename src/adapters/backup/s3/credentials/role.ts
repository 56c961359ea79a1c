/**
 * Temporary credentials of a role, from AWS STS: taken with other credentials, or with a token of an identity provider
 * (https://docs.aws.amazon.com/STS/latest/APIReference).
 */

import { readFile } from 'node:fs/promises'
import { shownPath } from '../../../../kernel/secret-places.ts'
import { realRegion, serviceAddress } from '../endpoints.ts'
import { type HttpRequest, queryText } from '../http-request.ts'
import { sha256, signed } from '../signature.ts'
import { parseXml } from '../xml.ts'
import { askService } from './ask-service.ts'
import { type Credentials, CredentialsError, credentialsIn, type SourceContext } from './credentials.ts'

export interface Role {
  readonly arn: string
  readonly sessionName?: string | undefined
  readonly externalId?: string | undefined
  readonly seconds?: string | undefined
  /** Default: that of the bucket. */
  readonly region?: string | undefined
}

const SECONDS = '3600'

/** @throws ServiceError, CredentialsError */
export function takeRole(context: SourceContext, role: Role, source: Credentials): Promise<Credentials> {
  const { externalId, seconds = SECONDS } = role
  return ask(context, role, source, {
    Action: 'AssumeRole',
    DurationSeconds: seconds,
    ...(externalId === undefined ? {} : { ExternalId: externalId }),
  })
}

/** @throws ServiceError, CredentialsError */
export async function takeRoleWithToken(
  context: SourceContext,
  role: Role,
  tokenFile: string,
): Promise<Credentials> {
  const token = await readFile(tokenFile, 'utf8').catch((error: NodeJS.ErrnoException) => {
    throw new CredentialsError(
      `the web identity token ${shownPath(tokenFile)} can't be read (${error.code})`,
      true,
    )
  })
  return ask(context, role, undefined, {
    Action: 'AssumeRoleWithWebIdentity',
    WebIdentityToken: token.trim(),
  })
}

async function ask(
  context: SourceContext,
  { arn, sessionName, region = context.region }: Role,
  source: Credentials | undefined,
  parameters: Readonly<Record<string, string>>,
): Promise<Credentials> {
  const { settings, nowMs } = context
  const { origin, path } = serviceAddress('sts', region, settings)
  const form = queryText({
    Version: '2011-06-15',
    RoleArn: arn,
    RoleSessionName: sessionName ?? `ringcache-${nowMs()}`,
    ...parameters,
  })
  const request: HttpRequest = {
    method: 'POST',
    origin,
    path: `${path}/`,
    headers: { 'content-type': 'application/x-www-form-urlencoded' },
    body: [Buffer.from(form)],
  }
  const text = await askService(context, () => {
    if (source === undefined) return request
    const scope = { region: realRegion(region), service: 'sts', bodySha256: sha256(form), atMs: nowMs() }
    return signed(request, { ...scope, credentials: source })
  })
  const [answer] = parseXml(text).children
  const given = answer?.children
    .flatMap(({ children }) => children)
    .find(({ name }) => name === 'Credentials')
  const found = credentialsIn(
    Object.fromEntries(given?.children.map((field) => [field.name, field.text]) ?? []),
    ['AccessKeyId', 'SecretAccessKey', 'SessionToken', 'Expiration'],
  )
  if (found === undefined)
    throw new CredentialsError(`${origin} gave no credentials for the role ${arn}`, true)
  return found
}
