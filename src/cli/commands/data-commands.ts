/** The commands that use a client of the cache. They are loaded together. */

export { keyCommand } from './key/key.ts'
export { lockCommand } from './lock.ts'
export { messageCommand } from './message.ts'
export { storeCommand } from './store.ts'
export { tagCommand } from './tag.ts'
