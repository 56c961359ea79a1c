/** `ringcache backup`: backs up, exports and restores the data of a cluster. */

import { Command } from '../../command.ts'
import { scheduleCommand } from '../jobs.ts'
import { backupCommands } from './backups.ts'
import { exportCommand } from './export.ts'
import { importCommand } from './import.ts'

export function backupCommand(): Command {
  const command = new Command('backup').description('Back up, restore, export and import data.')
  for (const one of backupCommands()) command.addCommand(one)
  command.addCommand(scheduleCommand('schedule', 'backup'))
  return command.addCommand(exportCommand()).addCommand(importCommand())
}
