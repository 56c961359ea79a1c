/**
 * Whether the runtime is Node.js. The value is false on Bun and Deno, which offer the modules of Node.js but not its
 * internals.
 */
export const IS_NODE: boolean =
  process.versions['bun'] === undefined && process.versions['deno'] === undefined
