/**
 * Checks the documentation. Generated documents must be up to date, every link must have a target, every error code
 * must be explained, and the chapters of the guide must be linked in order. No file may contain a path of the machine
 * on which it was written.
 *
 * Only inline links are checked. remark-validate-links would check all, but it brings a Markdown toolchain to replace
 * about 35 lines.
 */

import { execFileSync } from 'node:child_process'
import { existsSync, readFileSync } from 'node:fs'
import { basename, dirname, join, relative, resolve } from 'node:path'
import { ERROR_KINDS } from '../../src/kernel/errors.ts'
import { generatedDocs } from '../docs/generated.ts'

const CONTENTS = 'docs/README.md'
const ERRORS_DOC = 'docs/reference/errors.md'
/**
 * Matches absolute paths below a home or working folder. Loopback URLs and absolute paths in containers are allowed.
 */
const MACHINE_PATH = /(?<![\w.])\/(?:home|Users|work|root|mnt)\/[\w.-]+/
const TEXT_FILE = /\.(?:ts|mjs|cjs|js|json|jsonc|md|ya?ml|proto|sh|grit)$|(?:^|\/)(?:Dockerfile|run|LICENSE)$/

/** Returns the problems of the project at `root`, one line each. */
export function docProblems(root: string): string[] {
  const files = projectFiles(root)
  const documents = files.filter((file) => file.endsWith('.md'))
  return [
    ...outdatedDocs(root),
    ...documents.flatMap((file) => brokenLinks(root, file)),
    ...errorCodeProblems(root),
    ...contentsProblems(root, documents),
    ...files.flatMap((file) => machinePaths(root, file)),
  ]
}

/** Returns the files that git tracks, plus untracked files that are not ignored. */
function projectFiles(root: string): string[] {
  const output = execFileSync('git', ['ls-files', '--cached', '--others', '--exclude-standard', '-z'], {
    cwd: root,
    encoding: 'utf8',
  })
  return output.split('\0').filter((file) => file !== '' && existsSync(join(root, file)))
}

function outdatedDocs(root: string): string[] {
  return [...generatedDocs()]
    .filter(
      ({ path, text }) => !existsSync(join(root, path)) || readFileSync(join(root, path), 'utf8') !== text,
    )
    .map(({ path }) => `${path} is out of date: run \`npm run docs\``)
}

/** Finds links to missing files and headings of the project. Links to other sites are not followed. */
export function brokenLinks(root: string, file: string): string[] {
  const problems: string[] = []
  const prose = withoutCode(readFileSync(join(root, file), 'utf8'))
  for (const [, target = ''] of prose.matchAll(/\]\(<?([^)\s>]+)>?(?:\s+"[^"]*")?\)/g)) {
    if (/^[a-z][a-z+.-]*:/i.test(target)) continue
    const [path = '', heading] = target.split('#')
    const linked = path === '' ? join(root, file) : resolve(root, dirname(file), decodeURIComponent(path))
    const shown = relative(root, linked)
    if (shown.startsWith('..')) problems.push(`${file}: the link ${target} leads out of the project`)
    else if (!existsSync(linked)) problems.push(`${file}: the link ${target} leads nowhere`)
    else if (heading && shown.endsWith('.md') && !headings(linked).has(heading)) {
      problems.push(`${file}: ${shown} has no heading #${heading}`)
    }
  }
  return problems
}

function withoutCode(markdown: string): string {
  return markdown.replace(/^(`{3,}|~{3,})[\s\S]*?^\1/gm, '').replace(/`[^`\n]*`/g, '')
}

/** The anchors of a document's headings, as GitHub generates them. */
function headings(path: string): Set<string> {
  const anchors = new Set<string>()
  const markdown = readFileSync(path, 'utf8').replace(/^(`{3,}|~{3,})[\s\S]*?^\1/gm, '')
  for (const [, title = ''] of markdown.matchAll(/^#{1,6}\s+(.+?)\s*#*$/gm)) {
    const anchor = title
      .toLowerCase()
      .replace(/[^\p{L}\p{N}\s_-]/gu, '')
      .replace(/\s/g, '-')
    let unique = anchor
    for (let n = 1; anchors.has(unique); n++) unique = `${anchor}-${n}`
    anchors.add(unique)
  }
  return anchors
}

/**
 * Checks that the table of contents lists every page except the decision records, and that each chapter of the guide
 * ends with a link to the next chapter.
 */
export function contentsProblems(root: string, documents: readonly string[]): string[] {
  const read = (file: string): string => readFileSync(join(root, file), 'utf8')
  const listed = [...read(CONTENTS).matchAll(/\]\(([^)#]+\.md)\)/g)].map(([, path]) => `docs/${path}`)
  const problems = documents
    .filter((file) => /^docs\/(?!README|internals\/decisions\/)/.test(file) && !listed.includes(file))
    .map((file) => `${CONTENTS} does not list ${file}`)
  const chapters = listed.filter((file) => file.startsWith('docs/guide/') && documents.includes(file))
  for (const [index, chapter] of chapters.entries()) {
    const next = chapters[index + 1]
    if (
      next !== undefined &&
      !read(chapter)
        .trimEnd()
        .endsWith(`](${basename(next)})`)
    )
      problems.push(`${chapter} should end with a link to ${next}`)
  }
  return problems
}

/**
 * Checks that the error reference has a section for every error code, that each section states correctly whether the
 * error is retryable, and that no section describes an unknown code.
 */
export function errorCodeProblems(root: string): string[] {
  const path = join(root, ERRORS_DOC)
  if (!existsSync(path)) return [`${ERRORS_DOC} is missing`]
  const sections = new Map<string, string>()
  for (const part of readFileSync(path, 'utf8').split(/^(?=## )/m)) {
    const code = /^## ([A-Z_]+)$/m.exec(part)?.[1]
    if (code !== undefined) sections.set(code, part)
  }
  const problems: string[] = []
  for (const [code, kind] of Object.entries(ERROR_KINDS)) {
    const section = sections.get(code)
    const facts = `Retryable: ${kind.retryable ? 'yes' : 'no'} · gRPC status ${kind.grpcStatus} · wire ${kind.wire}`
    if (section === undefined) problems.push(`${ERRORS_DOC} has no section "## ${code}"`)
    else if (!section.includes(facts)) problems.push(`${ERRORS_DOC}: ${code} should say "${facts}"`)
    sections.delete(code)
  }
  for (const code of sections.keys()) problems.push(`${ERRORS_DOC} explains ${code}, which is no error code`)
  return problems
}

export function machinePaths(root: string, file: string): string[] {
  if (!TEXT_FILE.test(file) || file === 'package-lock.json' || file === 'scripts/check/docs.ts') return []
  const lines = readFileSync(join(root, file), 'utf8').split('\n')
  return lines.flatMap((line, index) => {
    const found = MACHINE_PATH.exec(line)?.[0]
    return found === undefined ? [] : [`${file}:${index + 1}: ${found} is a path of one machine`]
  })
}
