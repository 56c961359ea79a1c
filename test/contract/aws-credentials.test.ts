/**
 * Tests that S3 requests are signed with credentials from the AWS SDK's credential sources. A single server on
 * 127.0.0.1 acts as both S3 and STS.
 */

import { inspect } from 'node:util'
import { beforeEach, expect, it, onTestFinished, vi } from 'vitest'
import { S3Store, type S3StoreOptions } from '../../src/adapters/backup/s3-store.ts'
import { isolateAws, routeAwsTo, writeAwsFile } from '../support/backup/aws-environment.ts'
import {
  type RecordedRequest,
  ScriptedHttp,
  type ScriptedResponse,
} from '../support/protocol/scripted-http.ts'

const ARN = 'arn:aws:iam::1:role/backup'
const ROLE_PROFILE = `[default]\nrole_arn = ${ARN}\nsource_profile = base\n[profile base]\n${keys('base')}`

beforeEach(() => isolateAws(undefined, undefined))

function keys(id: string): string {
  return `aws_access_key_id = ${id}\naws_secret_access_key = hidden\n`
}

function grantRole({ body }: RecordedRequest): ScriptedResponse {
  const action = new URLSearchParams(body).get('Action')
  const expiration = new Date(Date.now() + 3_600_000).toISOString()
  return {
    body: `<${action}Response><${action}Result><Credentials><AccessKeyId>role</AccessKeyId><SecretAccessKey>hidden</SecretAccessKey><SessionToken>of-role</SessionToken><Expiration>${expiration}</Expiration></Credentials></${action}Result></${action}Response>`,
  }
}

/**
 * Opens and closes an S3 store.
 * @returns the access key id and the session token with which each request was signed
 */
async function signingCredentials(
  options: Partial<S3StoreOptions> = {},
  sts = grantRole,
): Promise<unknown[]> {
  const server = new ScriptedHttp((asked) =>
    asked.method === 'POST' ? sts(asked) : { body: '<ListBucketResult></ListBucketResult>' },
  )
  onTestFinished(() => server.close())
  const endpoint = await server.listen()
  routeAwsTo(endpoint)
  await (await S3Store.open({ bucket: 'b', endpoint, ...options })).close()
  return server.asked.map(({ headers }) => [
    /Credential=([^/]+)/.exec(headers.authorization ?? '')?.[1],
    headers['x-amz-security-token'],
  ])
}

it('the S3 store takes its keys from AWS_PROFILE, the environment or the default profile, in that order', async () => {
  const warnings = [vi.spyOn(console, 'warn'), vi.spyOn(process, 'emitWarning')]
  writeAwsFile('credentials', `[default]\n${keys('default')}[other]\n${keys('other')}`)
  expect(await signingCredentials()).toEqual([['default', undefined]])
  vi.stubEnv('AWS_ACCESS_KEY_ID', 'environment')
  vi.stubEnv('AWS_SECRET_ACCESS_KEY', 'hidden')
  vi.stubEnv('AWS_SESSION_TOKEN', 'token')
  expect(await signingCredentials()).toEqual([['environment', 'token']])
  vi.stubEnv('AWS_PROFILE', 'other')
  expect(await signingCredentials()).toEqual([['other', undefined]])
  for (const warning of warnings) expect(warning).not.toHaveBeenCalled()
})

it('the S3 store assumes the role that the AWS profile names', async () => {
  writeAwsFile('config', ROLE_PROFILE)
  expect(await signingCredentials()).toEqual([
    ['base', undefined],
    ['role', 'of-role'],
  ])
})

it('the S3 store assumes a role with a web identity token, as on Kubernetes', async () => {
  vi.stubEnv('AWS_ROLE_ARN', ARN)
  vi.stubEnv('AWS_WEB_IDENTITY_TOKEN_FILE', writeAwsFile('token', 'jwt'))
  expect(await signingCredentials()).toEqual([
    [undefined, undefined],
    ['role', 'of-role'],
  ])
})

it('the S3 store fails with PERMISSION_DENIED if STS refuses the role', async () => {
  writeAwsFile('config', ROLE_PROFILE)
  const body = '<ErrorResponse><Error><Code>AccessDenied</Code></Error></ErrorResponse>'
  await expect(signingCredentials({}, () => ({ status: 403, body }))).rejects.toMatchObject({
    code: 'PERMISSION_DENIED',
  })
})

it('the S3 store fails with an error that names a missing web identity token file', async () => {
  vi.stubEnv('AWS_ROLE_ARN', ARN)
  vi.stubEnv('AWS_WEB_IDENTITY_TOKEN_FILE', `${writeAwsFile('token', '')}-missing`)
  await expect(signingCredentials()).rejects.toMatchObject({
    code: 'CONFIGURATION',
    message: expect.stringContaining('token-missing'),
  })
})

it('the error for a failing credential_process contains neither its command line nor its output', async () => {
  writeAwsFile('config', '[default]\ncredential_process = echo hidden >&2 && exit 3\n')
  const error = await signingCredentials().catch((thrown: unknown) => thrown)
  expect(error).toMatchObject({ code: 'CONFIGURATION', message: expect.stringContaining('AWS_PROFILE') })
  expect(inspect(error, { depth: null, showHidden: true })).not.toContain('hidden')
})

it('the S3 store gives up on a credential_process that hangs', async () => {
  const config = writeAwsFile('config', '')
  // The credential process hangs until the test removes the temporary home directory. The process then succeeds, so
  // that the SDK tries no other credential source.
  const late = JSON.stringify({ Version: 1, AccessKeyId: 'late', SecretAccessKey: 'hidden' })
  const script = writeAwsFile('hang.sh', `while [ -e "${config}" ]; do sleep 0.1; done; echo '${late}'`)
  writeAwsFile('config', `[default]\ncredential_process = sh "${script}"\n`)
  await expect(signingCredentials({ silenceTimeoutMs: 100 })).rejects.toMatchObject({
    code: 'UNAVAILABLE',
    message: expect.stringContaining('no AWS credentials within 200 ms'),
  })
})

it('the S3 store keeps using nearly expired credentials if it cannot renew them', async () => {
  const calls = writeAwsFile('calls', '')
  const Expiration = new Date(Date.now() + 280_000).toISOString()
  const granted = JSON.stringify({ Version: 1, AccessKeyId: 'brief', SecretAccessKey: 'hidden', Expiration })
  // The script succeeds twice and then always fails. Two runs are needed because the SDK fetches such short-lived
  // credentials twice.
  const script = writeAwsFile(
    'twice.sh',
    `echo x >> "${calls}"\nif [ "$(wc -l < "${calls}")" -gt 2 ]; then exit 3; fi\necho '${granted}'`,
  )
  writeAwsFile('config', `[default]\ncredential_process = sh "${script}"\n`)
  expect(await signingCredentials()).toEqual([['brief', undefined]])
})

it.each(['eu_1', 'my.region', 'eu-1'])(
  'the S3 store signs requests for the region %s when it uses a custom endpoint',
  async (region) => {
    writeAwsFile('credentials', `[default]\n${keys('default')}`)
    const server = new ScriptedHttp(() => ({ body: '<ListBucketResult></ListBucketResult>' }))
    onTestFinished(() => server.close())
    await (await S3Store.open({ bucket: 'b', endpoint: await server.listen(), region })).close()
    expect(server.asked[0]?.headers.authorization).toContain(`/${region}/s3/aws4_request`)
  },
)
