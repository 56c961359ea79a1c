/** The limits of the proxy. docs/reference/redis-proxy.md describes what happens when each limit is exceeded. */

const KIB = 1024
const MIB = 1024 * KIB

export const CONNECTIONS_MAX = 10_000
/** The maximum number of distinct login tokens, each of which has its own cache client. */
export const ACCOUNTS_MAX = 256
/** The maximum number of new tokens that are being verified with the cluster at the same time. */
export const LOGINS_MAX = 16
export const LOGIN_MS = 10_000
export const ACCOUNT_IDLE_MS = 600_000
export const DATABASE_COUNT = 16

/**
 * A size limit that applies separately to a single command, to the commands queued in one MULTI, and to all running
 * commands of one connection.
 */
export const REQUEST_BYTES_MAX: number = 64 * MIB
/**
 * The maximum size of a command on a connection that has not authenticated yet. It leaves room for the longest login
 * token, which has 32 KiB.
 */
export const UNAUTHENTICATED_BYTES_MAX: number = 64 * KIB
/** The memory overhead that is charged for each argument, in addition to its length. */
export const ARGUMENT_BYTES = 64
/** The additional memory that is charged for each key of a running command or transaction. */
export const STEP_BYTES = 320
/**
 * The budget for the total number of arguments in the running commands and transactions of all connections. Commands
 * with more than PIPELINE_MAX arguments have a separate budget of this size, so that they do not delay shorter
 * commands.
 */
export const RUNNING_ARGUMENTS_MAX = 65_536
/**
 * A command with at most `UNCOUNTED_ARGUMENTS_MAX` arguments is exempt from the budget `RUNNING_ARGUMENTS_MAX`. No
 * command is charged for more than `COUNTED_ARGUMENTS_MAX` arguments.
 */
export const UNCOUNTED_ARGUMENTS_MAX = 16
export const COUNTED_ARGUMENTS_MAX = 49_152
/** How long a command waits for room in the budget `RUNNING_ARGUMENTS_MAX` before it is refused. */
export const BUDGET_WAIT_MS = 30_000
export const INLINE_BYTES_MAX: number = 16 * KIB
export const NAME_BYTES_MAX: number = 64 * KIB
/** The maximum size to which a command such as APPEND may grow a value. */
export const VALUE_BYTES_MAX: number = 16 * MIB
/** The maximum size of one Redis hash. Every command on a hash transfers the whole hash. */
export const HASH_BYTES_MAX: number = 8 * MIB
export const HASH_FIELDS_MAX = 10_000
/** The memory limit of the proxy's cache of decoded hashes, including their stored bytes. */
export const DECODED_HASHES_BYTES_MAX: number = 32 * MIB
/** The maximum number of running commands per connection. A command with several keys counts once per key. */
export const PIPELINE_MAX = 1024
export const WATCHED_MAX = 128
export const SUBSCRIPTIONS_MAX = 10_000
/** The memory overhead that is charged for each subscription of a connection, in addition to its name. */
export const SUBSCRIPTION_BYTES = 256

/**
 * Limits on the logging and counting of refused commands: the number of distinct command names, and the number of
 * reasons that are logged for each name.
 */
export const REFUSED_NAMES_MAX = 128
export const REFUSAL_REASONS_MAX = 8

/** The size of unread replies at which a connection stops running further commands. */
export const OUTPUT_PAUSE_BYTES: number = 64 * MIB
export const OUTPUT_PAUSE_MS = 30_000
export const OUTPUT_BYTES_MAX: number = 256 * MIB
export const REPLY_BYTES_MAX: number = 128 * MIB
/** The maximum total size of the requests and replies that all connections buffer. */
export const BUFFERED_BYTES_MAX: number = 512 * MIB

export const SCRIPT_MS = 1000
export const SCRIPT_MEMORY_BYTES: number = 64 * MIB
export const SCRIPT_BYTES_MAX: number = MIB
export const SCRIPT_CACHE_BYTES: number = 4 * MIB
export const NESTING_MAX = 64

export const STOP_MS = 10_000
