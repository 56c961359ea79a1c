/** Re-exports of admin.ts. Import from there. */

import type { AdminApi } from './admin.ts'

export type { AlertMessage, AlertRuleMessage, AlertsReply } from './admin.ts'
export type AlertsApi = Partial<AdminApi>
