/**
 * Generates src/wire/services/admin.ts, the types of the admin calls, from proto/admin.proto and its comments.
 *
 * The types describe the objects that src/adapters/grpc/proto.ts decodes. In a request, a nested message is null if the
 * caller omitted it. In a reply, nested messages are always present.
 *
 * This file uses the parser of protobufjs instead of proto-loader's type generator. That generator would write two
 * mutable types per message, with names that differ from the exports of `ringcache/admin`.
 */

import { readFileSync } from 'node:fs'
import { resolve } from 'node:path'
import protobuf from 'protobufjs8'

const PROTO = resolve(import.meta.dirname, '../../proto/admin.proto')

const HEAD = `// Written by \`npm run docs\` from proto/admin.proto. Edit that file.

import type { ErrorCode } from '../../kernel/errors.ts'

/** A message without fields. */
export type Nothing = Readonly<Record<never, never>>`

const SCALARS: Readonly<Record<string, string>> = {
  string: 'string',
  bool: 'boolean',
  double: 'number',
  int32: 'number',
  uint32: 'number',
  int64: 'number',
}

/** Messages that the package exports under another name. */
const NAMES: Readonly<Record<string, string>> = { FailoverNodeReply: 'FailoverReply' }

/** Handwritten TypeScript declarations for the fields whose type cannot be derived from the proto file. */
const DECLARATIONS: Readonly<Record<string, string>> = {
  'BackupRun.code': "code: ErrorCode | ''",
  'WritePartsReply.code': "code: ErrorCode | ''",
  'Region.coherent': 'coherent?: boolean',
  'DropRegionRequest.force': 'force?: boolean',
  'OpenRun.progress': 'progress?: JobProgressMessage',
  'SiteRegion.sites': 'sites: SitesMessage | null',
  'TestAccessReply.rule': 'rule?: AccessRuleMessage | null',
}

/**
 * Returns the full text of src/wire/services/admin.ts.
 * @throws Error if a field has a protobuf type that this generator cannot map to TypeScript
 */
export function adminTypes(): string {
  const proto = readFileSync(PROTO, 'utf8')
  const { root } = protobuf.parse(proto, { alternateCommentMode: true })
  const service = root.resolveAll().lookupService('Admin')
  const calls = service.methodsArray.map((method) => {
    const name = method.name.replace(/^./, (first) => first.toLowerCase())
    const [request, reply] = [method.requestType, method.responseType].map((type) =>
      nameOf(service.lookupType(type)),
    )
    return `${docOf(method, '  ')}  ${name}(request: ${request}): Promise<${reply}>`
  })
  const messages = (service.parent?.nestedArray ?? [])
    .filter((type) => type instanceof protobuf.Type)
    .filter((type) => type.fieldsArray.length > 0)
    .map((type) => {
      const fields = type.fieldsArray.map(
        (field) => `${docOf(field, '  ')}  readonly ${declarationOf(field, type)}`,
      )
      return `${docOf(type)}${interfaceOf(nameOf(type), fields)}`
    })
  const api = `/** Each call throws a CacheError when it fails. */\n${interfaceOf('AdminApi', calls)}`
  return `${[HEAD, api, ...messages].join('\n\n')}\n`
}

function interfaceOf(name: string, members: readonly string[]): string {
  return [`export interface ${name} {`, ...members, '}'].join('\n')
}

function nameOf({ name, fieldsArray }: protobuf.Type): string {
  if (fieldsArray.length === 0) return 'Nothing'
  return NAMES[name] ?? (/(Request|Reply)$/.test(name) ? name : `${name}Message`)
}

function declarationOf(field: protobuf.Field, message: protobuf.Type): string {
  const { name } = field
  const declared = DECLARATIONS[`${message.name}.${name}`]
  if (declared !== undefined) return declared
  const type = typeOf(field)
  if (field.map) return `${name}: Readonly<Record<string, ${type}>>`
  if (field.repeated) return `${name}: readonly ${type.includes('|') ? `(${type})` : type}[]`
  // protobufjs represents an optional field as the only member of a `oneof`, which `partOf` refers to.
  if (field.partOf) return `${name}?: ${type}`
  const isNullable = field.resolvedType instanceof protobuf.Type && message.name.endsWith('Request')
  return `${name}: ${type}${isNullable ? ' | null' : ''}`
}

function typeOf({ resolvedType, type, comment, fullName }: protobuf.Field): string {
  if (resolvedType instanceof protobuf.Type) return nameOf(resolvedType)
  const values = resolvedType
    ? Object.keys(resolvedType.values)
    : /^One of .*/.exec(comment ?? '')?.[0].match(/(?<=")[\w-]+(?=")/g)
  const known = values?.map((value) => `'${value}'`).join(' | ') ?? SCALARS[type]
  if (known === undefined) throw new Error(`${fullName} has the type ${type}: add it to SCALARS`)
  return known
}

/**
 * Turns a proto comment into a doc comment. Field names in backticks are converted to camel case, to match the
 * generated fields.
 */
function docOf({ comment }: protobuf.ReflectionObject, indent = ''): string {
  if (!comment) return ''
  const lines = comment.replace(/`[a-z]+(_[a-z]+)+`/g, protobuf.util.camelCase).split('\n')
  const doc =
    lines.length === 1 ? [`/** ${lines[0]} */`] : ['/**', ...lines.map((line) => ` * ${line}`), ' */']
  return doc.map((line) => `${indent}${line}\n`).join('')
}
