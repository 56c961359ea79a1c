/**
 * `ringcache key`: reads and changes single entries, and shows which nodes store them. Values are JSON, as in exports.
 */

import { Command } from '../../command.ts'
import { bigKeysCommand, hotKeysCommand } from '../inspection.ts'
import { explainCommand } from './explain.ts'
import { deleteCommand, listCommand } from './many-keys.ts'
import { getCommand, setCommand, ttlCommand } from './one-key.ts'
import { reencryptCommand } from './reencrypt.ts'

export function keyCommand(): Command {
  return new Command('key')
    .description('Read, write, delete and list entries.')
    .addCommand(getCommand())
    .addCommand(setCommand())
    .addCommand(deleteCommand())
    .addCommand(ttlCommand())
    .addCommand(listCommand())
    .addCommand(explainCommand())
    .addCommand(hotKeysCommand())
    .addCommand(bigKeysCommand())
    .addCommand(reencryptCommand())
}
