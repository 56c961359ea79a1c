/**
 * The frame with which a Redis proxy tells the nodes what it keeps refusing. It replaces the previous one of its stream.
 *
 * `REFUSED := type(0x0b) commands:text`
 */

import type { ByteReader } from '../kernel/bytes.ts'
import { ByteWriter } from '../kernel/bytes.ts'
import { beginFrame, FrameType, finishFrame } from './frames.ts'

const COMMANDS_MAX = 16
const NAME = /^[a-z][a-z0-9._-]{0,31}$/

export function encodeRefused(commands: readonly string[]): Uint8Array {
  const w = new ByteWriter()
  beginFrame(w, FrameType.refused)
  w.text(commands.slice(0, COMMANDS_MAX).join(' '))
  return finishFrame(w)
}

export function decodeRefused(r: ByteReader): string[] {
  return r.text(1024).split(' ', COMMANDS_MAX).filter(isCommandName)
}

/** Whether the text is short and plain enough to be shown to operators as the name of a command. */
export function isCommandName(text: string): boolean {
  return NAME.test(text)
}
