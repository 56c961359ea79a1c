/** Re-exports of admin.ts. Import from there. */

export type { ForceRecoveryReply } from './admin.ts'
