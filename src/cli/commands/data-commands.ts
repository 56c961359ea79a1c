/** Re-exports the commands that use a cache client, so that they are loaded together. */

export { keyCommand } from './key/key.ts'
export { lockCommand } from './lock.ts'
export { messageCommand } from './message.ts'
export { storeCommand } from './store.ts'
export { tagCommand } from './tag.ts'
