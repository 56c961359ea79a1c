/**
 * Addresses of S3 and of the services that give credentials, in every partition of AWS
 * (https://docs.aws.amazon.com/general/latest/gr/rande.html).
 */

import { isIP } from 'node:net'
import { CacheError } from '../../../kernel/errors.ts'
import { escapeText } from './http-request.ts'
import type { AwsSettings, ConfiguredService } from './settings.ts'

export interface Address {
  /** `https://host:port` */
  readonly origin: string
  /** Escaped; begins with `/` or is empty. */
  readonly path: string
}

export interface Bucket {
  readonly name: string
  /** The address of a server that has the bucket in the path. */
  readonly endpoint?: string | undefined
}

/** Regions, the suffix of host names, and the suffix for IPv6. The first one that matches counts. */
const PARTITIONS: readonly (readonly [RegExp, string, string])[] = [
  [/^cn-/, 'amazonaws.com.cn', 'api.amazonwebservices.com.cn'],
  [/^eusc-/, 'amazonaws.eu', 'api.amazonwebservices.eu'],
  [/^us-iso-/, 'c2s.ic.gov', 'api.aws.ic.gov'],
  [/^us-isob-/, 'sc2s.sgov.gov', 'api.aws.scloud'],
  [/^eu-isoe-/, 'cloud.adc-e.uk', 'api.cloud-aws.adc-e.uk'],
  [/^us-isof-/, 'csp.hci.ic.gov', 'api.aws.hci.ic.gov'],
  [/^/, 'amazonaws.com', 'api.aws'],
]
const SIGN_IN: readonly (readonly [RegExp, string])[] = [
  [/^cn-/, 'signin.amazonaws.cn'],
  [/^us-gov-/, 'signin.amazonaws-us-gov.com'],
  [/^eusc-/, 'signin.amazonaws-eusc.eu'],
  [/^/, 'signin.aws.amazon.com'],
]
const HOSTS = { sts: 'sts', sso: 'portal.sso', sso_oidc: 'oidc' } as const
const LABEL = /^[a-z0-9](?:[a-z0-9-]*[a-z0-9])?$/i

/** S3 Express One Zone: `name--zone--x-s3` */
export function zoneOf(bucket: string): string | undefined {
  return /--([a-z0-9-]+)--x-s3$/.exec(bucket)?.[1]
}

/** @throws CacheError CONFIGURATION */
export function bucketAddress({ name, endpoint }: Bucket, named: string, settings: AwsSettings): Address {
  if (endpoint !== undefined) return below(endpoint, name)
  const configured = settings.endpoint('s3')
  if (configured !== undefined) {
    const { protocol, host, hostname } = parseUrl(configured)
    const isHost = isIP(hostname.replace(/^\[(.*)\]$/, '$1')) === 0 && isHostName(name, protocol === 'http:')
    return isHost
      ? below(`${protocol}//${name}.${host}${parseUrl(configured).pathname}`)
      : below(configured, name)
  }
  const [usesFips, usesIpv6] = modes(settings, named)
  const region = realRegion(named)
  const [fips, ipv6] = [usesFips ? '-fips' : '', usesIpv6 ? '.dualstack' : '']
  const rest = `${checked(region)}.${partition(region)[1]}`
  const zone = zoneOf(name)
  if (zone !== undefined) return below(`https://${name}.s3express${fips}-${zone}${ipv6}.${rest}`)
  const host = `s3${fips}${ipv6}.${rest}`
  return isHostName(name, false) ? below(`https://${name}.${host}`) : below(`https://${host}`, name)
}

/** @throws CacheError CONFIGURATION */
export function serviceAddress(
  service: Exclude<ConfiguredService, 's3'>,
  named: string,
  settings: AwsSettings,
): Address {
  const configured = settings.endpoint(service)
  if (configured !== undefined) return below(configured)
  const region = realRegion(named)
  const valid = checked(region)
  if (service === 'signin')
    return below(`https://${valid}.${SIGN_IN.find(([regions]) => regions.test(region))?.[1]}`)
  const [usesFips, usesIpv6] = modes(settings, named)
  const [, suffix, ipv6Suffix] = partition(region)
  // In these regions the ordinary hosts are those for FIPS.
  const fips = usesFips && (usesIpv6 || !region.startsWith('us-gov-')) ? '-fips' : ''
  return below(`https://${HOSTS[service]}${fips}.${valid}.${usesIpv6 ? ipv6Suffix : suffix}`)
}

/** The region behind names such as `fips-us-east-1` and `aws-global`. */
export function realRegion(region: string): string {
  return region === 'aws-global' ? 'us-east-1' : region.replace(/^fips-|-fips$/, '')
}

/** Whether a string can be part of a host name, and so the name of a region. */
export function isLabel(text: string): boolean {
  return text.length <= 63 && LABEL.test(text)
}

function checked(region: string): string {
  if (isLabel(region)) return region
  throw new CacheError(
    'CONFIGURATION',
    `${JSON.stringify(region.slice(0, 80))} is no region of AWS; write one such as us-east-1`,
  )
}

function modes(settings: AwsSettings, region: string): readonly [fips: boolean, ipv6: boolean] {
  return [
    region.includes('fips') || settings.flag('AWS_USE_FIPS_ENDPOINT', 'use_fips_endpoint'),
    settings.flag('AWS_USE_DUALSTACK_ENDPOINT', 'use_dualstack_endpoint'),
  ]
}

function partition(region: string): readonly [RegExp, string, string] {
  return PARTITIONS.find(([regions]) => regions.test(region)) as readonly [RegExp, string, string]
}

/** Whether a bucket can be part of the host name. Certificates do not cover names with dots. */
function isHostName(bucket: string, takesDots: boolean): boolean {
  const labels = takesDots ? bucket.split('.') : [bucket]
  return isIP(bucket) === 0 && labels.every((l) => l.length >= 3 && isLabel(l) && l === l.toLowerCase())
}

function below(url: string, bucket?: string): Address {
  const { protocol, host, pathname } = parseUrl(url)
  const base = pathname.replace(/\/+$/, '')
  return {
    origin: `${protocol}//${host}`,
    path: bucket === undefined ? base : `${base}/${escapeText(bucket)}`,
  }
}

function parseUrl(url: string): URL {
  const parsed = URL.canParse(url) ? new URL(url) : undefined
  if (parsed?.protocol === 'http:' || parsed?.protocol === 'https:') return parsed
  throw new CacheError(
    'CONFIGURATION',
    'the address of a service of AWS has to begin with http:// or https://; correct AWS_ENDPOINT_URL… or `endpoint_url`',
  )
}
