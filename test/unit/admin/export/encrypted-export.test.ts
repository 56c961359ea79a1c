import { randomBytes } from 'node:crypto'
import { describe, expect, it } from 'vitest'
import { decryptedExport, encryptedWriter } from '../../../../src/admin/export/encrypted-export.ts'
import { SeededRandom } from '../../../../src/kernel/random.ts'
import { StorageKeys } from '../../../../src/security/storage-keys.ts'
import { keyNamed, ringOf } from '../../../support/clients/encryption-keys.ts'

const TEXTS = ['{"key":"known"}\n', `${randomBytes(1_500_000).toString('base64')}\n`, '{"ringcache":"end"}\n']

async function keysOf(...ids: readonly string[]): Promise<StorageKeys> {
  return new StorageKeys(await ringOf(() => ids.map(keyNamed)), new SeededRandom(1))
}

async function encrypted(): Promise<string> {
  let file = ''
  const write = encryptedWriter(await (await keysOf('k1')).newSealer(), async (text) => {
    file += text
  })
  for (const text of TEXTS) await write(text)
  return file
}

async function read(file: string, ...ids: readonly string[]): Promise<string> {
  const bytes = Buffer.from(file)
  async function* chunks(): AsyncGenerator<Uint8Array> {
    for (let at = 0; at < bytes.length; at += 70_001) yield bytes.subarray(at, at + 70_001)
  }
  let text = ''
  for await (const piece of decryptedExport(chunks(), 'a.jsonl', () => keysOf(...ids)))
    text += Buffer.from(piece).toString()
  return text
}

describe('export encryption', () => {
  it('an encrypted export contains no plaintext, and stays readable after a key rotation', async () => {
    const file = await encrypted()
    expect(file).not.toContain('known')
    expect(await read(file, 'k2', 'k1')).toBe(TEXTS.join(''))
    await expect(read(file, 'k2')).rejects.toThrow(/a.jsonl is encrypted with the key k1/)
  })

  it('decryption detects a line that was changed, left out or moved', async () => {
    const [head = '', first = '', second = '', ...rest] = (await encrypted()).split('\n')
    const changed = `${first.slice(0, 20)}${first[20] === 'A' ? 'B' : 'A'}${first.slice(21)}`
    const wrong = [
      [head, changed, second, ...rest],
      [head, second, ...rest],
      [head, second, first, ...rest],
    ]
    for (const lines of wrong)
      await expect(read(lines.join('\n'), 'k1').then(() => 'read')).rejects.toMatchObject({
        code: 'DATA_LOSS',
      })
  })

  it('the reader returns an unencrypted export unchanged, however short its lines are', async () => {
    for (const text of ['', 'x', '{}\n', '{"key":"a","value":1}\n', '{"ringcache"', TEXTS.join('')])
      expect(await read(text)).toBe(text)
  })

  it('the reader yields each line of an unencrypted export as soon as the line arrives', async () => {
    let taken = 0
    async function* typed(): AsyncGenerator<Uint8Array> {
      for (const line of ['{"key":1}\n', '{"key":2}\n']) {
        yield Buffer.from(line)
        expect(++taken).toBe(seen.length)
      }
    }
    const seen: string[] = []
    for await (const piece of decryptedExport(typed(), 'stdin', () => keysOf()))
      seen.push(Buffer.from(piece).toString())
    expect(seen).toEqual(['{"key":1}\n', '{"key":2}\n'])
  })
})
