/**
 * The process that does the file work of a backup folder (folder-process.ts). It ends when its pipe to the node closes,
 * so it never outlives the node.
 */

import { Socket } from 'node:net'
import { memoryUsage } from '../process/resident-memory.ts'
import { allocationListeners } from '../system/allocated-bytes.ts'
import { FolderFiles } from './folder-files.ts'
import { type FolderAnswer, type FolderRequest, FrameReader, PIPE_FD, writeFrame } from './folder-frames.ts'

const BUFFER_BYTES_MAX = 4 * 1024 * 1024

const files = new FolderFiles(process.argv[2] ?? '')
const pipe = new Socket({ fd: PIPE_FD, readable: true, writable: true })

async function answer({ id, call, args }: FolderRequest, body: readonly Uint8Array[]): Promise<void> {
  try {
    const step = files[call] as (...given: unknown[]) => Promise<unknown>
    const value = await step.apply(files, body.length > 0 ? [...args, body] : [...args])
    if (value instanceof Uint8Array) writeFrame(pipe, { id } satisfies FolderAnswer, [value])
    else writeFrame(pipe, { id, value } satisfies FolderAnswer)
  } catch (error) {
    const { message, code, path } = error as NodeJS.ErrnoException
    const failure = {
      message,
      ...(code === undefined ? {} : { code }),
      ...(path === undefined ? {} : { path }),
    }
    writeFrame(pipe, { id, error: failure } satisfies FolderAnswer)
  }
}

/** Kills this process, because a normal exit would wait for threads that may be blocked on a hanging file server. */
function end(): void {
  process.kill(process.pid, 'SIGKILL')
}

// Ignore the signals that terminals and service managers send to the whole process group. The node decides when this
// process stops, because the node may still have work to finish.
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP', 'SIGQUIT'] as const) process.on(signal, () => {})

// Collect garbage as buffers are allocated. If buffers pile up, run a full collection, because a minor collection
// cannot free buffers that have moved to V8's old generation.
allocationListeners.add(() => {
  if ((memoryUsage()?.arrayBuffers ?? 0) > BUFFER_BYTES_MAX) globalThis.gc?.()
  else globalThis.gc?.({ type: 'minor' })
})

const reader = new FrameReader((head, body) => {
  answer(head as FolderRequest, body).catch(end)
})
pipe.on('data', (chunk: Buffer) => reader.push(chunk))
for (const event of ['end', 'error', 'close'] as const) pipe.on(event, end)
// Tells the node that the process has started.
writeFrame(pipe, { id: 0 } satisfies FolderAnswer)
