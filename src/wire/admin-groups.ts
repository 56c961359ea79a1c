/** The calls of proto/admin.proto about placement groups, as plain objects and functions (see admin.ts). */

export interface GroupMessage {
  readonly name: string
  /** Copies of each partition. */
  readonly factor: number
  readonly partitions: number
  /** Empty: all nodes. */
  readonly nodes: readonly string[]
  readonly regions: readonly string[]
  /** Partitions whose copies are not yet where they belong. */
  readonly partitionsLeft: number
  /** Why these may never get there without an operator. Empty: nothing is in the way. */
  readonly obstacle: string
}

export interface CreateGroupRequest {
  readonly name: string
  /** 0: that of the group `default`, or the number of `nodes` if that is less. */
  readonly factor: number
  /** 0: 128. */
  readonly partitions: number
  /** Empty: all nodes. */
  readonly nodes: readonly string[]
}

export interface AlterGroupRequest {
  readonly name: string
  /** 0: it stays. */
  readonly factor: number
  /** Empty: they stay, unless `allNodes` is set. */
  readonly nodes: readonly string[]
  readonly allNodes: boolean
}

/** Each call throws a CacheError when it fails. */
export interface GroupsApi {
  listGroups(request: Readonly<Record<never, never>>): Promise<{ readonly groups: readonly GroupMessage[] }>
  createGroup(request: CreateGroupRequest): Promise<GroupMessage>
  /** Answers once the change is committed. The data moves afterwards. */
  alterGroup(request: AlterGroupRequest): Promise<GroupMessage>
}
