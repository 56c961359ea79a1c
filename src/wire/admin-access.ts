/** Re-exports of admin.ts. Import from there. */

import type { AdminApi } from './admin.ts'

export type {
  AccessRuleMessage,
  ChangeAccessRequest,
  ListAccessReply,
  TestAccessReply,
  TestAccessRequest,
} from './admin.ts'
export type AccessApi = Partial<AdminApi>
