import { describe, expect, it, vi } from 'vitest'
import { resolveNearCache, warnWithoutNearCache } from '../../../../src/client/near-caches/near-options.ts'

describe('the options of near caches', () => {
  it.each<[unknown, RegExp]>([
    ['yes', /must be true, false or options/],
    [null, /must be true, false or options/],
    [{ keys: 'warm' }, /give 'all' or 'hot'/],
    [{ keys: 'hot', mode: 'update' }, /leave out mode/],
    [[], /must be true, false or options/],
    [{ maxStalenes: '1s' }, /no option "maxStalenes"; there are: .*maxStaleness/],
    [{ maxBytes: 0 }, /maxBytes is 0; give a size/],
    [{ maxEntries: 0 }, /maxEntries is 0; give an integer from 1/],
    [{ maxStaleness: 1 }, /give '10ms' to '24h'/],
    [{ mode: 'push' }, /give 'invalidate' or 'update'/],
    [{ values: 'clone' }, /give 'copy', 'frozen' or 'shared'/],
  ])('the invalid value %j is refused', (given, message) => {
    expect(() => resolveNearCache(given as never)).toThrow(message)
  })
})

describe('peek without a near cache', () => {
  it('emits one warning, because `peek` cannot find a value without a near cache', () => {
    const warn = vi.spyOn(process, 'emitWarning').mockImplementation(() => {})
    warnWithoutNearCache()
    warnWithoutNearCache()
    expect(warn).toHaveBeenCalledOnce()
    expect(warn.mock.calls[0]?.[0]).toContain('nearCache: true')
    warn.mockRestore()
  })
})
