/**
 * Generates docs/reference/api.md from the declarations and doc comments of the package's entry points.
 *
 * The generator only parses the files, because a type checker, such as that of TypeDoc, would load all of `src` in
 * every check of the documents. Parsing suffices, since `isolatedDeclarations` makes every export state its type. Types
 * that exports refer to are listed too, if they are in the folders of the public API.
 */

import { readFileSync } from 'node:fs'
import { dirname, join, relative, resolve } from 'node:path'
import ts from 'typescript6'

const ROOT = resolve(import.meta.dirname, '../..')

const ENTRY_POINTS: Readonly<Record<string, string>> = {
  ringcache: 'src/index.ts',
  'ringcache/node': 'src/node/index.ts',
  'ringcache/testing': 'src/testing/index.ts',
  'ringcache/avro': 'src/integrations/avro.ts',
  'ringcache/sites': 'src/sites/index.ts',
  'ringcache/kafka': 'src/integrations/kafka.ts',
  'ringcache/proxy': 'src/proxy/index.ts',
  'ringcache/warming': 'src/warming/index.ts',
  'ringcache/admin': 'src/admin/index.ts',
  'ringcache/otel': 'src/integrations/otel.ts',
  'ringcache/keyv': 'src/integrations/keyv.ts',
  'ringcache/next': 'src/integrations/next.ts',
  'ringcache/bentocache': 'src/integrations/bentocache.ts',
  'ringcache/express-session': 'src/integrations/express-session.ts',
  'ringcache/express-rate-limit': 'src/integrations/express-rate-limit.ts',
  'ringcache/unstorage': 'src/integrations/unstorage.ts',
  'ringcache/postgres': 'src/integrations/postgres.ts',
  'ringcache/cassandra': 'src/integrations/cassandra.ts',
}

/** The declarations that are listed first. All other declarations follow in alphabetical order. */
const LEADING = ['connect', 'ConnectOptions', 'PlaceOptions', 'Cache', 'CacheError', 'createTestCluster']

/**
 * The folders whose types are documented when an export refers to them. Types from other folders are internals of a
 * node, and the page shows only their names.
 */
const PUBLIC_FOLDERS = /^src\/(client|integrations|admin)\//

const INTRODUCTION = `# API

<!-- Written by \`npm run docs\` from the declarations and doc comments in src. Edit them there. -->

This page lists what the package exports, and the types that those exports refer to. Most applications need only
[\`connect\`](#connect), its [options](#connectoptions) and the methods of [\`Cache\`](#cache). The [guide](../README.md#guide)
has examples, and [client behaviour](client.md) describes edge cases.`

type Declaration =
  ts.FunctionDeclaration | ts.ClassDeclaration | ts.InterfaceDeclaration | ts.TypeAliasDeclaration

type Member = ts.ClassElement | ts.TypeElement

/** Parses each file once, and finds declarations through imports and exports. */
class Sources {
  readonly #files = new Map<string, ts.SourceFile>()

  file(path: string): ts.SourceFile {
    const file =
      this.#files.get(path) ??
      ts.createSourceFile(path, readFileSync(path, 'utf8'), ts.ScriptTarget.Latest, true)
    this.#files.set(path, file)
    return file
  }

  /**
   * Returns the declarations of everything that `file` exports.
   * @throws Error if the file exports something that the API page cannot show
   */
  exportsOf(file: ts.SourceFile): Declaration[] {
    const names = file.statements.flatMap((statement) => {
      if (ts.isExportDeclaration(statement)) return specifiersOf(statement).map(({ name }) => name.text)
      if (!hasModifier(statement, ts.SyntaxKind.ExportKeyword)) return []
      return [isDeclaration(statement) ? nameOf(statement) : statement.getText()]
    })
    return names.map((name) => {
      const declaration = this.find(file, name)
      if (declaration === undefined) throw new Error(`cannot document ${name} of ${file.fileName}`)
      return declaration
    })
  }

  /**
   * Finds the declaration of `name`, following imports and re-exports. Returns undefined for globals, type parameters
   * and the types of other packages.
   */
  find(file: ts.SourceFile, name: string): Declaration | undefined {
    for (const statement of file.statements) {
      if (isDeclaration(statement) && nameOf(statement) === name) return statement
      if (!ts.isImportDeclaration(statement) && !ts.isExportDeclaration(statement)) continue
      const specifier = specifiersOf(statement).find((one) => one.name.text === name)
      const from = (statement.moduleSpecifier as ts.StringLiteral | undefined)?.text
      if (specifier === undefined || !from?.startsWith('.')) continue
      return this.find(this.file(join(dirname(file.fileName), from)), specifier.propertyName?.text ?? name)
    }
    return undefined
  }
}

/** Returns the full text of docs/reference/api.md. */
export function apiDoc(): string {
  const sources = new Sources()
  const modules = Object.entries(ENTRY_POINTS).map(([name, path]) => ({
    name,
    declarations: sources.exportsOf(sources.file(join(ROOT, path))),
  }))
  const exported = new Set(modules.flatMap(({ declarations }) => declarations))
  const listed = new Set(exported)
  const sections = modules.flatMap(({ name, declarations }) => {
    // The loop also visits the declarations that it appends.
    for (const declaration of declarations) {
      for (const type of referencedTypes(declaration, sources)) {
        if (!listed.has(type)) declarations.push(type)
        listed.add(type)
      }
    }
    declarations.sort((a, b) => rank(a) - rank(b) || nameOf(a).localeCompare(nameOf(b), 'en'))
    const names = new Set(declarations.map(nameOf))
    const index = declarations.map((one) => link(nameOf(one))).join(', ')
    return [`## ${name}`, index, ...declarations.map((one) => section(one, exported.has(one), names))]
  })
  return `${[INTRODUCTION, ...sections].join('\n\n')}\n`
}

function rank(declaration: Declaration): number {
  const index = LEADING.indexOf(nameOf(declaration))
  return index < 0 ? LEADING.length : index
}

function referencedTypes(declaration: Declaration, sources: Sources): Declaration[] {
  const names = new Set<string>()
  const visit = (node: ts.Node): void => {
    if (ts.isBlock(node)) return
    if (ts.isTypeReferenceNode(node)) names.add(node.typeName.getText())
    if (ts.isExpressionWithTypeArguments(node)) names.add(node.expression.getText())
    node.forEachChild(visit)
  }
  if (ts.isClassDeclaration(declaration)) membersOf(declaration).forEach(visit)
  else visit(declaration)
  return [...names]
    .map((name) => sources.find(declaration.getSourceFile(), name))
    .filter((type) => type !== undefined)
    .filter((type) => !ts.isClassDeclaration(type))
    .filter((type) => PUBLIC_FOLDERS.test(pathOf(type)))
}

function section(declaration: Declaration, isExported: boolean, linkable: ReadonlySet<string>): string {
  const signature = signatureOf(declaration)
  const heritage = 'heritageClauses' in declaration ? (declaration.heritageClauses ?? []) : []
  const bases = heritage
    .flatMap((clause) => clause.getText().split(/\W+/))
    .filter((name) => linkable.has(name))
  const members = membersOf(declaration)
  const properties = members.filter((member) => !isCallable(member))
  const table = properties.map((member) => {
    const name = `${member.name?.getText()}${'questionToken' in member && member.questionToken ? '?' : ''}`
    const type = (member as ts.PropertySignature).type
    const cells = [code(name), type ? code(oneLine(type.getText())) : '', oneLine(commentOf(member))]
    return `| ${cells.map((cell) => cell.replaceAll('|', '\\|')).join(' | ')} |`
  })
  const methods = members
    .filter(isCallable)
    .map(
      (member) => `- ${code(oneLine(signatureOf(member)))}${prefixed('\\\n  ', oneLine(commentOf(member)))}`,
    )
  return [
    `### ${nameOf(declaration)}`,
    signature === `interface ${nameOf(declaration)}` ? '' : `\`\`\`ts\n${signature}\n\`\`\``,
    commentOf(declaration),
    isExported ? '' : 'This type is not exported by name.',
    bases.length === 0 ? '' : `It inherits from ${bases.map(link).join(' and ')}.`,
    table.length === 0 ? '' : ['| Property | Type | Description |', '|---|---|---|', ...table].join('\n'),
    methods.join('\n'),
  ]
    .filter((part) => part !== '')
    .join('\n\n')
}

/**
 * Returns the public members of a declaration. For an overloaded method, the result contains the overload signatures
 * but not the implementation.
 */
function membersOf(declaration: Declaration): Member[] {
  if (!('members' in declaration)) return []
  const members: readonly Member[] = declaration.members
  return members.filter(
    (member, index) =>
      !(member.name && ts.isPrivateIdentifier(member.name)) &&
      !hasModifier(member, ts.SyntaxKind.PrivateKeyword) &&
      !ts.isSetAccessor(member) &&
      !ts.isClassStaticBlockDeclaration(member) &&
      !(ts.isConstructorDeclaration(member) && isClientDeclaration(declaration)) &&
      !(
        ts.isMethodDeclaration(member) &&
        member.body &&
        members[index - 1]?.name?.getText() === member.name.getText()
      ),
  )
}

/**
 * Returns whether the declaration belongs to the cache client or the admin client. The API page omits the constructors
 * of such classes, because the package exports only their types and users cannot instantiate them.
 */
function isClientDeclaration(declaration: Declaration): boolean {
  return /^src\/(client|admin)\//.test(pathOf(declaration))
}

function pathOf(declaration: Declaration): string {
  return relative(ROOT, declaration.getSourceFile().fileName).replaceAll('\\', '/')
}

function isCallable(member: Member): boolean {
  return ts.isFunctionLike(member) && !ts.isGetAccessor(member)
}

/** Returns the source text of a declaration up to the start of its body or its members. */
function signatureOf(node: Declaration | Member): string {
  const body = 'body' in node ? (node.body as ts.Node | undefined) : undefined
  // The list of members begins after the opening brace.
  const end = 'members' in node ? node.members.pos - 1 : (body?.pos ?? node.end)
  return node
    .getSourceFile()
    .text.slice(node.getStart(), end)
    .replace(/^(?:(?:export|override) )*(?:async )?/, '')
    .replace(/^static async /, 'static ')
    .trim()
}

/** Returns the doc comment of `node` as Markdown, with the JSDoc tags turned into sentences. */
function commentOf(node: ts.Node): string {
  const comment = ts.getJSDocCommentsAndTags(node).findLast(ts.isJSDoc)
  // A comment followed by a blank line is skipped, because it describes the module and not this declaration.
  if (comment === undefined || node.getSourceFile().text.startsWith('\n\n', comment.end)) return ''
  return comment
    .getText()
    .replace(/^\/\*\*|\*\/$/g, '')
    .replace(/^ *\* ?/gm, '')
    .replace(/@param (\w+)/g, 'Parameter `$1`:')
    .replace(/@throws/g, 'Throws')
    .replace(/@returns/g, 'Returns')
    .replace(/@deprecated/g, '**Deprecated.**')
    .trim()
}

function oneLine(source: string): string {
  return source
    .replace(/\/\*\*.*?\*\//gs, '')
    .replace(/([([<])\n\s*/g, '$1')
    .replace(/,?\n\s*([)\]>])/g, '$1')
    .replace(/(?<=[^{\s])\s*\n\s*(?=readonly )/g, '; ')
    .replace(/\s+/g, ' ')
    .trim()
}

function link(name: string): string {
  return `[${name}](#${name.toLowerCase()})`
}

function code(source: string): string {
  return source.includes('`') ? `\`\` ${source} \`\`` : `\`${source}\``
}

function prefixed(prefix: string, content: string): string {
  return content === '' ? '' : prefix + content
}

function specifiersOf(
  statement: ts.ImportDeclaration | ts.ExportDeclaration,
): readonly (ts.ImportSpecifier | ts.ExportSpecifier)[] {
  const list = ts.isImportDeclaration(statement)
    ? statement.importClause?.namedBindings
    : statement.exportClause
  return list !== undefined && 'elements' in list ? list.elements : []
}

function isDeclaration(node: ts.Node): node is Declaration {
  return (
    ts.isFunctionDeclaration(node) ||
    ts.isClassDeclaration(node) ||
    ts.isInterfaceDeclaration(node) ||
    ts.isTypeAliasDeclaration(node)
  )
}

function nameOf(declaration: Declaration): string {
  return declaration.name?.text ?? ''
}

function hasModifier(node: ts.Node, kind: ts.SyntaxKind): boolean {
  return ts.canHaveModifiers(node) && (ts.getModifiers(node)?.some((one) => one.kind === kind) ?? false)
}
