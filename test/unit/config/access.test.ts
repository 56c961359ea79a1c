import { expect, it } from 'vitest'
import { parseClusterConfig } from '../../../src/config/load.ts'

const RULES = `
nodes: [{ id: a, address: '127.0.0.1:7401' }]
access: [{ pattern: 'a*', permissions: [read], roles: [web] }]
`
const SURROUNDINGS = { variables: {}, home: '/people/me', memoryBytes: 2 ** 40 }

it('a configuration with access rules is refused if callers have no way to authenticate', () => {
  expect(() => parseClusterConfig(RULES, 'c.yaml', SURROUNDINGS)).toThrow('would deny all callers')
  const config = parseClusterConfig(`${RULES}tls: {}\n`, 'c.yaml', SURROUNDINGS)
  expect(config.access).toHaveLength(1)
})

it('an access rule may use role names from identity providers, and causes a warning if its region is unknown', () => {
  const text = RULES.replace('[web]', "['system:serviceaccount:shop:web'], regions: [default, carts]")
  const { access, warnings } = parseClusterConfig(`${text}tls: {}\n`, 'c.yaml', SURROUNDINGS)
  expect(access[0]?.roles).toEqual(['system:serviceaccount:shop:web'])
  expect(warnings).toEqual([expect.stringContaining('"carts", which is not in `regions`')])
})
