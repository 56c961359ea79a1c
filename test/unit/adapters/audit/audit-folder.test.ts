/** Tests the files of an audit log on a real disk. */

import {
  appendFileSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { AuditFolder } from '../../../../src/adapters/audit/audit-folder.ts'
import {
  bodyOf,
  CHAIN_START,
  type ChainEnd,
  hashOf,
  lineAfter,
} from '../../../../src/security/audit-chain.ts'

const isPosix = process.platform !== 'win32'

describe('AuditFolder', () => {
  let path: string
  let folder: AuditFolder

  const open = (files = 3): AuditFolder => {
    folder = new AuditFolder({ path, fileBytes: 1000, files })
    return folder
  }
  /** Appends an entry of about 300 bytes. */
  const append = async (
    end: ChainEnd,
    region = 'r'.repeat(100),
  ): Promise<ChainEnd & { isInterrupted: boolean }> => {
    const body = bodyOf({ action: 'region.dropped', outcome: 'done', details: { region } }, 'node1', 0)
    const line = lineAfter(end, body)
    const { isInterrupted } = await folder.append(`${line}\n`, end.sequence + 1)
    return { sequence: end.sequence + 1, hash: hashOf(line), isInterrupted }
  }
  const files = (): string[] => readdirSync(path).sort()

  beforeEach(() => {
    path = join(mkdtempSync(join(tmpdir(), 'audit-')), 'audit')
  })
  afterEach(async () => {
    await folder.close()
    rmSync(join(path, '..'), { recursive: true, force: true })
  })

  it('starts a new file when the current file is full, and removes the oldest file', async () => {
    let end = (await open().open()).end
    expect(end).toEqual(CHAIN_START)
    for (let i = 0; i < 20; i++) end = await append(end)
    expect(files()).toHaveLength(3)
    expect(files().at(-1)).toMatch(/^audit-0000000000(17|18|19|20)\.jsonl$/)
    for (const file of files()) expect(statSync(join(path, file)).size).toBeLessThanOrEqual(1000)
  })

  it.runIf(isPosix)('makes the folder and its files accessible only to their owner', async () => {
    const { end } = await open().open()
    await append(end)
    expect(statSync(path).mode & 0o777).toBe(0o700)
    expect(statSync(join(path, files()[0] ?? '')).mode & 0o777).toBe(0o600)
  })

  it('continues the audit log after the last entry that the previous process wrote', async () => {
    const end = await append((await open().open()).end)
    await folder.close()
    const opened = await open().open()
    expect(opened).toEqual({
      end: { sequence: 1, hash: end.hash },
      removedBytes: 0,
      isDamaged: false,
    })
    await append(opened.end)
    expect(files()).toHaveLength(1)
  })

  it('removes an incomplete last line, even if it is the only line of the file', async () => {
    let end = (await open().open()).end
    for (let i = 0; i < 4; i++) end = await append(end)
    await folder.close()
    const [, newest = ''] = files()
    const whole = readFileSync(join(path, newest), 'utf8')
    for (const before of [whole, '']) {
      writeFileSync(join(path, newest), `${before}{"sequence":5,"ti`)
      const opened = await open().open()
      expect(opened.removedBytes).toBe(17)
      expect(opened.end.sequence).toBe(before === '' ? 3 : 4)
      expect(readFileSync(join(path, newest), 'utf8')).toBe(before)
      await folder.close()
    }
  })

  it('leaves a damaged file unchanged, and continues the hash chain in a new file', async () => {
    await append((await open().open()).end)
    await folder.close()
    const [file = ''] = files()
    appendFileSync(join(path, file), 'no entry\n')
    const { end, isDamaged } = await open().open()
    expect({ end, isDamaged }).toEqual({ end: { sequence: 2, hash: hashOf('no entry') }, isDamaged: true })
    await append(end)
    expect(files()).toEqual(['audit-000000000001.jsonl', 'audit-000000000003.jsonl'])
  })

  it.runIf(isPosix)(
    'starts a new file when the current file was changed, moved or removed from outside',
    async () => {
      let end = await append((await open(9).open()).end)
      const current = (): string => join(path, files().at(-1) ?? '')
      for (const change of [
        () => appendFileSync(current(), 'x'),
        () => writeFileSync(current(), ''),
        () => renameSync(current(), join(path, 'moved')),
        () => rmSync(path, { recursive: true }),
      ]) {
        change()
        end = await append(end)
        expect(end.isInterrupted).toBe(true)
        end = await append(end)
        expect(end.isInterrupted).toBe(false)
      }
    },
  )
})
