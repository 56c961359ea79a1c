import { gzipSync } from 'node:zlib'
import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { readLines, type TextLine } from '../../../../src/admin/export/line-reader.ts'

async function linesOf(chunks: readonly Uint8Array[]): Promise<TextLine[]> {
  const lines: TextLine[] = []
  async function* source(): AsyncGenerator<Uint8Array> {
    yield* chunks
  }
  for await (const line of readLines(source(), 'dump.jsonl')) lines.push(line)
  return lines
}

describe('readLines', () => {
  it('returns the same lines however the input is split into chunks', async () => {
    await fc.assert(
      fc.property(
        fc.array(fc.string({ unit: 'grapheme' }).map((text) => text.replace(/[\r\n]/g, ' '))),
        fc.array(fc.nat(10), { minLength: 1 }),
        async (texts, cuts) => {
          const bytes = Buffer.from(texts.join('\n'))
          const chunks: Uint8Array[] = []
          for (let at = 0, i = 0; at < bytes.length; i++) {
            const size = 1 + (cuts[i % cuts.length] as number)
            chunks.push(bytes.subarray(at, at + size))
            at += size
          }
          const expected = texts
            .map((text, index) => ({
              number: index + 1,
              text: text.replace(/^\ufeff+/, ''),
            }))
            .filter(({ text }) => text.trim() !== '')
          expect((await linesOf(chunks)).map(({ number, text }) => ({ number, text }))).toEqual(expected)
        },
      ),
    )
  })

  it('ignores byte order marks, empty lines and a missing final newline', async () => {
    const lines = await linesOf([Buffer.from('\ufeff1\r\n\n  \n\ufeff2')])
    expect(lines.map(({ number, text }) => [number, text?.trim()])).toEqual([
      [1, '1'],
      [4, '2'],
    ])
  })

  it('reports a line that is invalid text or too long, and continues with the next line', async () => {
    const mib = Buffer.alloc(1024 * 1024, 0x61)
    const long = Array.from({ length: 33 }, () => mib)
    const lines = await linesOf([
      Buffer.from('abc\n'),
      Buffer.from([0xff, 0x0a]),
      Buffer.from('\ufeffa\0b\0\n'),
      ...long,
      Buffer.from('\nb\n'),
    ])
    const shown = lines.map(({ number, text, problem }) => [number, text ?? problem.replace(/[;:,] .*/, '')])
    expect(shown).toEqual([
      [1, 'abc'],
      [2, 'the line is not valid UTF-8'],
      [3, 'the line contains NUL bytes'],
      [4, 'the line exceeds the limit of 33554432 bytes'],
      [5, 'b'],
    ])
  })

  it('reports an overlong line as soon as it exceeds the limit, without waiting for its end', async () => {
    let given = 0
    async function* endless(): AsyncGenerator<Uint8Array> {
      for (; ; given++) yield Buffer.alloc(1024 * 1024, 0x61)
    }
    for await (const { text } of readLines(endless(), 'endless')) {
      expect(text).toBeUndefined()
      break
    }
    expect(given).toBe(32)
  })
})

describe('the encoding of an import file', () => {
  const text = '{"key":"grüße \u{1f600}"}\n{"key":"b"}\n'
  const little = Buffer.from(`\ufeff${text}`, 'utf16le')
  const big = Buffer.from(little).swap16()
  const files: readonly (readonly [string, Uint8Array])[] = [
    ['UTF-16 little-endian with a byte-order mark', little],
    ['UTF-16 big-endian with a byte-order mark', big],
    ['UTF-8 with a byte-order mark', Buffer.from(`\ufeff${text}`)],
  ]
  for (const [name, bytes] of files) {
    it(`a file in ${name} gives the same lines for every chunk size`, async () => {
      for (const size of [1, 3, 1000]) {
        const chunks: Uint8Array[] = []
        for (let at = 0; at < bytes.length; at += size) chunks.push(bytes.subarray(at, at + size))
        const lines = await linesOf(chunks)
        expect(lines.map((line) => line.text)).toEqual(text.trim().split('\n'))
      }
    })
  }

  it('a file in UTF-16 without a byte-order mark is not guessed, and its lines are reported', async () => {
    const [first] = await linesOf([little.subarray(2)])
    expect(first).toMatchObject({ text: undefined, problem: expect.stringContaining('byte-order mark') })
  })

  const refused: readonly (readonly [string, Uint8Array])[] = [
    ['dump.jsonl is compressed (gzip): pipe the output of `gunzip -c FILE`', gzipSync('{"key":"a"}')],
    ['dump.jsonl is a Redis dump (RDB)', Buffer.from('REDIS0011\xfa\x00\n', 'latin1')],
    ['dump.jsonl begins in UTF-16 but continues in another', Buffer.concat([little, Buffer.from('{}\n')])],
  ]
  for (const [message, bytes] of refused) {
    it(`a file in an unsupported encoding is refused with the error: ${message}`, async () => {
      await expect(linesOf([bytes])).rejects.toThrow(message)
    })
  }
})
