/**
 * Credentials that containers get (ECS, EKS, Greengrass) at the address in AWS_CONTAINER_CREDENTIALS_RELATIVE_URI or
 * AWS_CONTAINER_CREDENTIALS_FULL_URI
 * (https://docs.aws.amazon.com/sdkref/latest/guide/feature-container-credentials.html).
 */

import { readFile } from 'node:fs/promises'
import { shownPath } from '../../../../kernel/secret-places.ts'
import { readText } from '../http-request.ts'
import {
  type Credentials,
  CredentialsError,
  credentialsIn,
  parseSecret,
  type SourceContext,
} from './credentials.ts'

const TASK_HOST = 'http://169.254.170.2'
/** Besides the machine itself, the only hosts that may get the token without encryption. */
const HOSTS: ReadonlySet<string> = new Set([
  '169.254.170.2',
  '169.254.170.23',
  '[fd00:ec2::23]',
  '[::1]',
  'localhost',
])
const TIMEOUT_MS = 1000
const ATTEMPTS = 4
const ANSWER_BYTES_MAX = 64 * 1024

/** @throws CredentialsError */
export async function credentialsOfContainer(context: SourceContext): Promise<Credentials | undefined> {
  const { settings, pause } = context
  const { env } = settings
  const relative = env['AWS_CONTAINER_CREDENTIALS_RELATIVE_URI']
  const address = relative ? `${TASK_HOST}${relative}` : env['AWS_CONTAINER_CREDENTIALS_FULL_URI']
  if (!address) return undefined
  const url = URL.canParse(address) ? new URL(address) : undefined
  if (url === undefined || !isAllowed(url))
    throw new CredentialsError(
      'AWS_CONTAINER_CREDENTIALS_FULL_URI has to be an address with https://, or one of this machine or its container service',
    )
  for (let tries = 1; ; tries++) {
    try {
      return await ask(context, url)
    } catch (error) {
      if (tries >= ATTEMPTS)
        throw error instanceof CredentialsError
          ? error
          : new CredentialsError(`the container's credentials at ${url.origin} can't be reached`)
      await pause(TIMEOUT_MS)
    }
  }
}

function isAllowed({ protocol, hostname }: URL): boolean {
  if (protocol === 'https:') return true
  return protocol === 'http:' && (HOSTS.has(hostname) || /^127(\.\d+){3}$/.test(hostname))
}

async function ask({ settings, send }: SourceContext, url: URL): Promise<Credentials> {
  const token = await tokenOf(settings.env)
  const answer = await send(
    {
      method: 'GET',
      origin: url.origin,
      path: url.pathname,
      query: Object.fromEntries(url.searchParams),
      headers: token === undefined ? {} : { authorization: token },
    },
    { connectTimeoutMs: TIMEOUT_MS, silenceTimeoutMs: TIMEOUT_MS },
  )
  const text = await readText(answer, ANSWER_BYTES_MAX)
  const found = credentialsIn(parseSecret(text), ['AccessKeyId', 'SecretAccessKey', 'Token', 'Expiration'])
  if (answer.status !== 200 || found === undefined)
    throw new CredentialsError(
      `the container's credentials at ${url.origin} were refused: status ${answer.status}`,
    )
  return found
}

/** The file comes first, because it is renewed. */
async function tokenOf(env: SourceContext['settings']['env']): Promise<string | undefined> {
  const file = env['AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE']
  const token = file
    ? await readFile(file, 'utf8').catch((error: NodeJS.ErrnoException) => {
        throw new CredentialsError(`the container's token ${shownPath(file)} can't be read (${error.code})`)
      })
    : env['AWS_CONTAINER_AUTHORIZATION_TOKEN'] || undefined
  if (token !== undefined && /[\r\n]/.test(token.trim()))
    throw new CredentialsError("the container's token has several lines")
  return token?.trim()
}
