/** The bounds of the proxy. docs/reference/redis-proxy.md says what happens beyond each. */

const KIB = 1024
const MIB = 1024 * KIB

export const CONNECTIONS_MAX = 10_000
/** Different tokens, each of which has its own client of the cluster. */
export const ACCOUNTS_MAX = 256
/** New tokens that the cluster is asked about at the same time. */
export const LOGINS_MAX = 16
export const LOGIN_MS = 10_000
export const ACCOUNT_IDLE_MS = 600_000
export const DATABASE_COUNT = 16

/** One command, the queued commands of a transaction, or the commands under way on one connection. */
export const REQUEST_BYTES_MAX: number = 64 * MIB
/** One command of a connection that has yet to give its password. The longest token has 32 KiB. */
export const STRANGER_BYTES_MAX: number = 64 * KIB
/** What an argument counts besides its bytes, for the memory that it takes. */
export const ARGUMENT_BYTES = 64
/** What each key of a command or transaction counts in addition while that runs. */
export const STEP_BYTES = 320
/**
 * The arguments of the running commands and transactions of all connections. Those with more than PIPELINE_MAX have this
 * budget for themselves, so that they do not hold up shorter ones.
 */
export const RUNNING_ARGUMENTS_MAX = 65_536
/** A command counts only with more arguments than the first number, and never with more than the second. */
export const UNCOUNTED_ARGUMENTS_MAX = 16
export const COUNTED_ARGUMENTS_MAX = 49_152
/** How long a command waits for that budget before it is refused. */
export const BUDGET_WAIT_MS = 30_000
export const INLINE_BYTES_MAX: number = 16 * KIB
export const NAME_BYTES_MAX: number = 64 * KIB
/** A value that a command makes longer. */
export const VALUE_BYTES_MAX: number = 16 * MIB
/** One hash. Every command on it transfers all of it. */
export const HASH_BYTES_MAX: number = 8 * MIB
export const HASH_FIELDS_MAX = 10_000
/** The decoded hashes that a proxy keeps, together with their stored bytes. */
export const DECODED_HASHES_BYTES_MAX: number = 32 * MIB
/** Commands under way on one connection. One with several keys counts once for each. */
export const PIPELINE_MAX = 1024
export const WATCHED_MAX = 128
export const SUBSCRIPTIONS_MAX = 10_000
/** What a subscription of a connection counts besides its name. */
export const SUBSCRIPTION_BYTES = 256

/** Names by which refusals are logged and counted, and the reasons that are logged for each. */
export const REFUSED_NAMES_MAX = 128
export const REFUSAL_REASONS_MAX = 8

/** With so many bytes of unread replies, a connection runs no further commands. */
export const OUTPUT_PAUSE_BYTES: number = 64 * MIB
export const OUTPUT_PAUSE_MS = 30_000
export const OUTPUT_BYTES_MAX: number = 256 * MIB
export const REPLY_BYTES_MAX: number = 128 * MIB
/** Requests and replies that all connections hold together. */
export const BUFFERED_BYTES_MAX: number = 512 * MIB

export const SCRIPT_MS = 1000
export const SCRIPT_MEMORY_BYTES: number = 64 * MIB
export const SCRIPT_BYTES_MAX: number = MIB
export const SCRIPT_CACHE_BYTES: number = 4 * MIB
export const NESTING_MAX = 64

export const STOP_MS = 10_000
