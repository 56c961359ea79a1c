import { describe, expect, it } from 'vitest'
import { readKeys } from '../../../src/security/encryption-keys.ts'
import { keyNamed, keysText } from '../../support/clients/encryption-keys.ts'

const KEY = Buffer.alloc(32, 7)

describe('encryption keys', () => {
  it('are read from `id:key` pairs separated by lines or commas, and from arrays', () => {
    const text = `# old ones below\r\nb:${KEY.toString('base64')}\n\n  a : ${KEY.toString('hex')} ,c:${KEY.toString('base64url')}\n`
    const keys = readKeys(text)
    expect(keys.map(({ id }) => id)).toEqual(['b', 'a', 'c'])
    for (const { key } of keys) expect(key.export().equals(KEY)).toBe(true)
    expect(readKeys([keyNamed('x')])[0]?.key.equals(readKeys(keysText('x'))[0]?.key as never)).toBe(true)
  })

  it.each<[unknown, RegExp]>([
    ['', /there is no encryption key/],
    ['# nothing', /there is no encryption key/],
    [[], /there is no encryption key/],
    [undefined, /are a string such as 'id:key'/],
    [`a:${KEY.toString('base64')},a:${KEY.toString('base64')}`, /two encryption keys have the id a/],
    ['c2VjcmV0c2VjcmV0', /key 1 has no id/],
    ['a:c2VjcmV0c2VjcmV0', /the encryption key a has 12 bytes, not 32: create one with `openssl/],
    ['a:not/base64!', /neither bytes nor base64/],
    ['not an id:c2VjcmV0c2VjcmV0', /the id of encryption key 1 is not/],
    [[{ id: 'a', key: 'c2VjcmV0c2VjcmV0' }], /has 12 bytes/],
    [[null], /the id of encryption key 1/],
  ])('the invalid input %j causes an error that does not reveal the key', (given, message) => {
    expect(() => readKeys(given)).toThrow(message)
    try {
      readKeys(given)
    } catch (error) {
      expect(String(error)).not.toMatch(/c2Vj|not\/base/)
    }
  })
})
