/** Tests that the documentation checks detect each kind of problem. */

import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { beforeAll, expect, it } from 'vitest'
import {
  brokenLinks,
  contentsProblems,
  errorCodeProblems,
  machinePaths,
} from '../../../scripts/check/docs.ts'
import { folderForSuite } from '../../support/runner/temporary-folder.ts'

const folder = folderForSuite()
beforeAll(() => {
  for (const part of ['guide', 'reference']) mkdirSync(join(folder, 'docs', part), { recursive: true })
})

function write(name: string, text: string): string {
  writeFileSync(join(folder, name), text)
  return name
}

it('the docs check reports links to a missing file, to a missing heading, or out of the project', () => {
  write('docs/other.md', '# Other page\n\n## Two words, `code` & more\n\n## Twice\n\n## Twice\n')
  const page = write(
    'docs/page.md',
    [
      '# Page',
      '[ok](other.md) [ok](#page) [ok](other.md#two-words-code--more) [ok](other.md#twice-1) [ok](../docs/other.md)',
      '[ok](https://example.com/nothing) `[code](nowhere.md)`',
      '```',
      '[code](nowhere.md)',
      '```',
      '[bad](nowhere.md) [bad](other.md#nothing) [bad](../../outside.md) ![bad](picture.png) [bad](#nothing)',
    ].join('\n'),
  )
  expect(brokenLinks(folder, page)).toEqual([
    'docs/page.md: the link nowhere.md leads nowhere',
    'docs/page.md: docs/other.md has no heading #nothing',
    'docs/page.md: the link ../../outside.md leads out of the project',
    'docs/page.md: the link picture.png leads nowhere',
    'docs/page.md: docs/page.md has no heading #nothing',
  ])
})

it('the docs check reports a page missing from the table of contents, and a chapter with a wrong "Next" link', () => {
  const documents = [
    write('docs/README.md', '[a](guide/a.md) [b](guide/b.md) [c](guide/c.md)'),
    write('docs/guide/a.md', 'Next: [b](b.md)\n'),
    write('docs/guide/b.md', 'Next: [a](a.md)\n'),
    write('docs/guide/c.md', 'The end.\n'),
    write('docs/reference/forgotten.md', ''),
  ]
  expect(contentsProblems(folder, documents)).toEqual([
    'docs/README.md does not list docs/reference/forgotten.md',
    'docs/guide/b.md should end with a link to docs/guide/c.md',
  ])
})

it('the docs check reports error codes that are undocumented, wrongly documented or nonexistent', () => {
  write(
    'docs/reference/errors.md',
    '# Errors\n\n## CLOSED\n\nRetryable: yes · gRPC status 14 · wire 20\n\n## GONE\n\nx\n',
  )
  const problems = errorCodeProblems(folder)
  expect(problems).toContain('docs/reference/errors.md has no section "## TIMEOUT"')
  expect(problems).toContain(
    'docs/reference/errors.md: CLOSED should say "Retryable: no · gRPC status 14 · wire 20"',
  )
  expect(problems).toContain('docs/reference/errors.md explains GONE, which is no error code')
})

it('the docs check reports machine-specific paths with their line number, and allows other paths', () => {
  // The path is assembled at run time, because the check also scans this file.
  const somebody = ['', 'home', 'somebody'].join('/')
  const file = write('a.md', `fine: /var/lib/x, /app/dist, ./work/x\nsee ${somebody}/project\n`)
  expect(machinePaths(folder, file)).toEqual([`a.md:2: ${somebody} is a path of one machine`])
})
