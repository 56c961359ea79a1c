/**
 * Converts errors of the AWS SDK into errors that tell the user what to do. The original error is not attached, because
 * its request and response contain signatures and session tokens.
 */

import { CacheError, type ErrorCode } from '../../../kernel/errors.ts'

/** An error from the AWS SDK. `name` is the service's error code, and `code` is the operating system's error code. */
export interface SdkError extends NodeJS.ErrnoException {
  readonly $metadata?: { readonly httpStatusCode?: number; readonly attempts?: number }
  readonly $response?: { readonly headers: Readonly<Record<string, string>> }
  readonly Region?: string
}

const WRONG_REGION = /^((Permanent|Temporary)Redirect|AuthorizationHeaderMalformed|IllegalLocationConstraint)/
const BAD_CREDENTIALS = /^(ExpiredToken|InvalidAccessKeyId|InvalidToken|SignatureDoesNotMatch)/
const MESSAGE_LENGTH_MAX = 300

/**
 * Converts an SDK error into a `CacheError`.
 * @param doing a description of the failed operation, such as `writing s3://bucket/`
 */
export function storeError(doing: string, bucket: string, error: SdkError): CacheError {
  if (error instanceof CacheError) return error
  // Strip syntax errors from the message, because they quote their input, which may be a file with secret tokens.
  const plain = error.message
    .replace(/(SyntaxError|Deserialization error).*/s, '')
    .replace(/[\p{Cc}\s]+/gu, ' ')
  const message = plain.trim().slice(0, MESSAGE_LENGTH_MAX) || (error.code ?? error.name)
  const [code, advice] = explain(error, message, bucket)
  return new CacheError(code, `${doing} failed: ${advice}`, { cause: new Error(message) })
}

export function statusOf(error: unknown): number | undefined {
  return (error as SdkError).$metadata?.httpStatusCode
}

/** Returns the bucket's region, if the error says that the request went to the wrong region. */
export function regionIn(error: SdkError): string | undefined {
  if (!WRONG_REGION.test(error.name) && statusOf(error) !== 301) return undefined
  return /^[a-z0-9-]{1,63}$/i.exec(error.$response?.headers['x-amz-bucket-region'] ?? error.Region ?? '')?.[0]
}

function explain(error: SdkError, message: string, bucket: string): readonly [ErrorCode, string] {
  const { name, code = '', syscall } = error
  const status = statusOf(error)
  switch (name) {
    case 'NoSuchKey':
    case 'NotFound':
      return ['INVALID_ARGUMENT', 'there is no such object']
    case 'NoSuchBucket':
      return ['CONFIGURATION', `there is no bucket ${bucket}; create it, or choose another`]
    case 'NoSuchUpload':
      return ['UNAVAILABLE', 'the server has lost the uploaded parts; try again']
    case 'PreconditionFailed':
      return ['UNAVAILABLE', 'the object was replaced while it was being read; try again']
    case 'RequestTimeTooSkewed':
      return ['CONFIGURATION', "the clock of this machine differs from the server's; synchronize it"]
    case 'CredentialsProviderError':
      return [
        'CONFIGURATION',
        `there are no credentials (${message}); set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY or AWS_PROFILE, or give the machine a role`,
      ]
  }
  if (BAD_CREDENTIALS.test(name))
    return ['PERMISSION_DENIED', `the credentials are refused (${name}); replace them`]
  if (WRONG_REGION.test(name))
    return [
      'CONFIGURATION',
      `the bucket is in another region (${regionIn(error) ?? message}); set \`region\``,
    ]
  if (/CERT|SIGNED|ERR_TLS/.test(code))
    return ['CONFIGURATION', `${message}; add the server's certificate authority to NODE_EXTRA_CA_CERTS`]
  if (status === 401 || status === 403)
    return ['PERMISSION_DENIED', `access is denied (${name}); grant the permission to the credentials in use`]
  const isNetwork =
    name === 'TimeoutError' || (code !== '' && code !== 'ERR_INVALID_URL' && syscall !== 'open')
  if (isNetwork || status === 429 || (status ?? 0) >= 500 || /Throttl|SlowDown|RequestTimeout/.test(name))
    return ['UNAVAILABLE', `${message}, after ${error.$metadata?.attempts ?? 1} tries`]
  if (status === undefined)
    return ['CONFIGURATION', `${message}; check \`region\`, \`endpoint\` and the AWS settings`]
  if (status < 300) return ['CONFIGURATION', 'the server does not speak the S3 protocol; check `endpoint`']
  return ['CONFIGURATION', `the server refused the request (${name}, status ${status}): ${message}`]
}
