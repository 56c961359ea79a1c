/** Re-exports the parts of the AWS SDK that ringcache uses. The build bundles this module into dist/lib/aws-sdk.cjs. */

export { type CompletedPart, S3 } from '@aws-sdk/client-s3'
export { state as nodeVersionCheck } from '@aws-sdk/core/client'
export { defaultProvider } from '@aws-sdk/credential-provider-node'
export { getProfileName, loadSharedConfigFiles } from '@smithy/core/config'
export { HttpRequest, HttpResponse } from '@smithy/core/protocols'
export { StandardRetryStrategy } from '@smithy/core/retry'
