/** Commands that the launcher suggests, in a form that can be pasted into a shell. */

import { resolve } from 'node:path'
import { shellWord } from '../../kernel/text/one-line.ts'

export const DEFAULT_CONFIG = 'cluster.yaml'

/** Adds `--config`, unless the file is the default one. */
export function withConfig(command: string, file: string): string {
  if (resolve(file) === resolve(DEFAULT_CONFIG)) return command
  return `${command} --config ${shellWord(file)}`
}
