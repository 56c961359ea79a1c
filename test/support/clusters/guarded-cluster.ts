/** A cluster on virtual time that authenticates its clients and enforces access rules. */

import type { Cache } from '../../../src/client/cache.ts'
import type { ConnectOptions } from '../../../src/client/options/client-options.ts'
import type { Identity } from '../../../src/security/identity.ts'
import {
  createTestCluster,
  type TestCluster,
  type TestClusterOptions,
} from '../../../src/testing/test-cluster.ts'
import type { AccessRule } from '../../../src/topology/security-record.ts'

/** An access rule in which the omitted fields default to empty. */
export type GivenRule = Partial<AccessRule> & Pick<AccessRule, 'permissions' | 'roles'>

export function rule(given: GivenRule): AccessRule {
  return { pattern: '', regions: [], channels: [], ...given }
}

export class GuardedCluster {
  readonly cluster: TestCluster

  private constructor(cluster: TestCluster) {
    this.cluster = cluster
  }

  static async open(options: TestClusterOptions = {}): Promise<GuardedCluster> {
    const cluster = await createTestCluster({
      ...options,
      // A client's roles are taken from the name of its machine, split at `+`.
      authenticator: {
        identify: ({ address }): Identity => ({ name: address, roles: address.split('+'), proof: 'token' }),
      },
    })
    return new GuardedCluster(cluster)
  }

  /** Connects a client that has the given roles, which are separated by `+`. */
  connect<V = unknown>(roles: string, options: ConnectOptions = {}): Promise<Cache<V>> {
    return this.cluster.connect<V>({ timeout: 2000, ...options }, roles)
  }

  /** Replaces the rules, and waits until every node has them. */
  async allow(...given: readonly GivenRule[]): Promise<void> {
    const rules = given.map(rule)
    const { nodes } = this.cluster
    const core = nodes.find((node) => node.core !== undefined)?.core
    const expected = core?.dataPlane?.access.rules ?? []
    await this.cluster.run(
      core?.admin.propose([{ kind: 'AccessRulesChanged', expected, rules }]) ?? Promise.resolve(),
    )
    await this.cluster.waitFor(() =>
      nodes.every(
        (node) =>
          node.core === undefined ||
          JSON.stringify(node.core.dataPlane?.access.rules) === JSON.stringify(rules),
      ),
    )
  }

  /** Returns the error code with which the call fails, or '' if the call succeeds. */
  async codeOf(call: Promise<unknown>): Promise<string> {
    const settled = call.then(
      () => '',
      (error: { code: string }) => error.code,
    )
    return this.cluster.run(settled)
  }
}
