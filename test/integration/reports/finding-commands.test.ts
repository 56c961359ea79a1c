/** Tests that the help text, the suggestions, and the names of options and columns lead users to the right command. */

import { expect, it } from 'vitest'
import { silentLog } from '../../../src/kernel/log.ts'
import { CacheNode } from '../../../src/node/cache-node.ts'
import { ask, runCommand } from '../../support/processes/commands.ts'
import { folderForTest } from '../../support/runner/temporary-folder.ts'

const ADDRESS = '127.0.0.1:22730'

async function startNode(): Promise<CacheNode> {
  const config = { nodes: [{ id: 'a', address: ADDRESS, dataDir: 'none' }], replication: { partitions: 8 } }
  const node = await CacheNode.start({ config, nodeId: 'a', log: silentLog })
  await node.whenServing()
  return node
}

it('the help groups all commands by task', async () => {
  const { stdout } = await runCommand(['--help'])
  expect(stdout).toMatch(/^Run nodes:\n {2}init .*^Work with data:\n {2}key /ms)
  expect(stdout).not.toContain('Commands:')
})

it.each([
  ['get user:1', /Did you mean ringcache key get\?/],
  ['help drain', /Did you mean ringcache node drain\?/],
  ['list', /ringcache node list\n.*ringcache key list\n/s],
  ['stauts', /Did you mean status\?/],
])('`ringcache %s` suggests the command that was meant', async (line, suggestion) => {
  expect(await runCommand(line.split(' '))).toMatchObject({
    code: 1,
    stderr: expect.stringMatching(suggestion),
  })
})

it('the commands that read backups accept either --from or --to', async () => {
  await using _node = await startNode()
  const folder = folderForTest()
  await ask([ADDRESS], 'backup', 'create', 'monday', '--to', folder)
  for (const line of ['list', 'show monday', 'verify monday', 'restore monday'])
    for (const flag of ['--from', '--to'])
      expect(await ask([ADDRESS], 'backup', ...line.split(' '), flag, folder)).toMatchObject({
        code: 0,
        stdout: expect.stringContaining('monday'),
      })
  expect(await ask([ADDRESS], 'backup', 'list', '--from', folder, '--to', folder)).toMatchObject({ code: 1 })
})

it('the columns of `region list` have distinct titles', async () => {
  await using _node = await startNode()
  const titles = (await ask([ADDRESS], 'region', 'list')).stdout.split('\n')[0]?.split(/ {2,}/)
  expect(titles).toContain('REGION')
  expect(titles).toEqual([...new Set(titles)])
})
