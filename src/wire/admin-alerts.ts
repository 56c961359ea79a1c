/** The calls of proto/admin.proto about alerts, as plain objects and functions (see admin.ts). */

export interface AlertRuleMessage {
  readonly name: string
  /** Such as `memory`, `hitRatio` or `siteLag`. Each has a default alert of its name. */
  readonly metric: string
  /** The alert fires above it, and for `hitRatio` below it. A fraction, entries per second, seconds or a count. */
  readonly threshold: number
  /** How long the threshold must be passed until the alert fires, and kept until it resolves. */
  readonly forMs: number
  /** For `evictionRate` and `hitRatio`. Empty: all regions together. */
  readonly region: string
}

export interface AlertMessage extends AlertRuleMessage {
  /** Whether it was set at run time. Otherwise it is from cluster.yaml, or a default. */
  readonly changed: boolean
  readonly firing: boolean
  /** While it fires: since when, in milliseconds since the Unix epoch, and why. Otherwise 0 and empty. */
  readonly sinceMs: number
  readonly message: string
}

export interface AlertsReply {
  readonly alerts: readonly AlertMessage[]
}

/** Every node answers for the whole cluster. Each call throws a CacheError when it fails. */
export interface AlertsApi {
  listAlerts(request: Readonly<Record<never, never>>): Promise<AlertsReply>
  /** Adds the alert, or replaces the one of that name. */
  setAlert(request: AlertRuleMessage): Promise<AlertsReply>
  removeAlert(request: { readonly name: string }): Promise<AlertsReply>
}
