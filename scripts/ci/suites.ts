/**
 * Defines the test suites of `.ci/run`. Each test file and each case of test/packages belongs to exactly one suite,
 * which runs the test at full size. `npm run check -- suites` enforces this rule.
 */

export interface Suite {
  readonly name: string
  /**
   * The suite's expected duration on two slow cores, including the installation of its servers. `.ci/run` prints the
   * actual duration beside this estimate.
   */
  readonly minutes: number
  /** The path prefixes of the suite's test files. If several suites match a file, the longest prefix wins. */
  readonly files?: readonly string[]
  /**
   * The cases of test/packages that the suite runs, written as `CASE` or `CASE:SOURCE`, with the slowest case first.
   */
  readonly packages?: readonly string[]
  /** The servers that the suite needs, by the names that scripts/install-services.sh accepts. */
  readonly servers?: readonly string[]
  /** Whether the suite's tests run the previous release of ringcache, which must be built first. */
  readonly needsReleases?: true
  /**
   * The path prefixes of the code that the suite tests. The suite gets priority if a commit changes that code or the
   * suite's tests.
   */
  readonly covers?: readonly string[]
  /** Set if the suite runs only when it is requested by name, because it needs unusual tools or large downloads. */
  readonly byName?: true
}

/**
 * The time budget for the suites that `.ci/run` chooses by itself. A run should take at most 30 minutes, and this
 * budget leaves a margin for slower machines.
 */
export const RUN_MINUTES_MAX = 27

const words = (text: string): string[] => text.trim().split(/\s+/)
const below = (folder: string, names: string): string[] => words(names).map((name) => `${folder}/${name}`)
const testsIn = (folder: string, names: string): string[] =>
  below(folder, names).map((path) => `${path}.test.ts`)

/**
 * The suite that runs on every commit, after `npm run check`, `npm test`, the slow tests and the table of costs. The
 * `minutes` include the time of those four steps.
 */
export const CORE: Suite = {
  name: 'core',
  minutes: 19,
  files: [
    ...below('test', 'contract/ acceptance/ unit/adapters/ unit/repository/ cluster/repository/'),
    ...below('test/simulation', 'rules/broken-rules.test.ts'),
    ...below('test/integration', 'security/ network/ client/ nodes/'),
  ],
  packages: words('application:tarball import require types size'),
}

const memorySuite = (name: string, part: number, ...otherFiles: string[]): Suite => ({
  name,
  minutes: 8,
  files: [`test/services/full-nodes-${part}.test.ts`, ...otherFiles],
  servers: ['s3'],
  covers: ['test/memory/', ...below('src', 'adapters/process/ engine/ kernel/memory/ replication/memory/')],
})

export const SUITES: readonly Suite[] = [
  {
    name: 'faults',
    minutes: 8,
    files: below('test/integration', 'faults/'),
    covers: [
      ...below('src', 'adapters/grpc/ client/connection/ client/loading/ client/locks/ jobs/'),
      ...below('src', 'consensus/ control/ features/ membership/ node/relay/ replication/ server/'),
      ...words('test/harness/cluster/ test/harness/network/ test/chaos/'),
    ],
  },
  {
    name: 'disks',
    minutes: 3,
    files: [...below('test/integration', 'disks/'), 'bench/test/integration/'],
    covers: below(
      'src',
      'adapters/backup/ adapters/files/ adapters/keys/ adapters/level/ adapters/lz4/ backup/ node/backup/ node/snapshots/ snapshot/',
    ),
  },
  memorySuite('memory', 1, 'test/integration/containers/memory-cgroups.test.ts'),
  memorySuite('memory-2', 2),
  memorySuite('memory-3', 3),
  memorySuite('memory-4', 4),
  {
    name: 'commands',
    minutes: 5,
    files: below('test/integration', 'commands/'),
    covers: below(
      'src',
      'adapters/audit/ admin/ cli/ config/ node/admin/ node/alerts/ node/events/ node/process/ observability/',
    ),
  },
  {
    name: 'reports',
    minutes: 3,
    files: below('test/integration', 'reports/'),
    covers: below(
      'src',
      'cli/ kernel/refusal-log.ts node/conditions/ node/dashboard/ node/readiness.ts observability/',
    ),
  },
  {
    name: 'releases',
    minutes: 4,
    files: [...below('test/integration', 'releases/'), ...testsIn('test/services', 'postgres-releases')],
    servers: ['postgres'],
    needsReleases: true,
    covers: [
      'proto/',
      ...below('src', 'adapters/grpc/ adapters/tls/ replication/log/ snapshot/ topology/ wire/'),
    ],
  },
  {
    name: 'drills',
    minutes: 3,
    files: below('test/integration', 'drills/ examples/'),
    covers: ['docs/guide/', 'examples/', ...below('src', 'cli/launcher/ control/ sites/')],
  },
  {
    name: 'databases',
    minutes: 5,
    files: [
      'test/services/postgres-',
      ...testsIn('test/services', 'cassandra-store shop-postgres write-postgres'),
    ],
    servers: ['postgres', 'cassandra'],
    covers: [
      ...below('src', 'adapters/postgres/ client/stores/ features/stores/'),
      ...below('src/integrations', 'cassandra postgres stores/'),
      'test/harness/databases/',
    ],
  },
  {
    name: 'servers',
    minutes: 4,
    files: testsIn('test/services', 'cluster-backup kafka python s3-store'),
    servers: ['kafka', 'python', 's3'],
    covers: ['proto/', ...below('src', 'adapters/backup/ backup/ integrations/kafka node/gateway/ sites/')],
  },
  {
    name: 'proxies',
    minutes: 4,
    files: testsIn('test/services', 'nginx haproxy'),
    servers: ['nginx', 'haproxy'],
    covers: ['docs/reference/deployment.md', 'src/adapters/grpc/', 'src/node/relay/'],
  },
  {
    name: 'redis',
    minutes: 5,
    files: [
      ...below('test', 'unit/proxy/ cluster/proxy/'),
      'test/services/redis-replays.test.ts',
      ...below('test', 'simulation/proxy/ integration/proxy/ services/redis-proxy'),
    ],
    packages: ['redis-clients'],
    servers: ['redis'],
    covers: below('src', 'proxy/ cli/commands/proxy.ts'),
  },
  {
    name: 'frameworks',
    minutes: 5,
    packages: words(
      'next:tarball nitro nitro-3 nestjs keyv-suite keyv bentocache cache-manager cacheable express-rate-limit express-session fastify',
    ),
    covers: below('src/integrations', 'bentocache express- keyv next session- unstorage'),
  },
  {
    name: 'installs',
    minutes: 6,
    files: below('test/integration', 'containers/docker.test.ts'),
    packages: words(
      'application:git application:folder application:readme empty-folder first-value jest vitest esbuild tsx ts-node old-versions',
    ),
    covers: words('Dockerfile package.json package-lock.json scripts/build- scripts/prepare.ts'),
  },
  {
    name: 'runtimes',
    minutes: 1,
    packages: ['runtimes:tarball'],
    covers: below('src/adapters', 'grpc/ system/ tls/'),
  },
  {
    name: 'client-package',
    minutes: 8,
    packages: words('next:client client runtimes:client'),
    covers: words(
      'scripts/pack-client.ts scripts/client-package.json src/client-package/ src/client/other-package.ts',
    ),
  },
  {
    name: 'bench',
    minutes: 6,
    files: below('bench/test', 'cluster/ services/'),
    servers: ['redis', 'memcached'],
    covers: ['bench/'],
  },
  {
    name: 'soak-engine',
    minutes: 6,
    files: below('test/unit', 'backup/ engine/ fuzz/ golden/ kernel/ snapshot/ wire/'),
    covers: [...below('src', 'backup/ engine/ kernel/ snapshot/ wire/'), 'test/fuzz/'],
  },
  {
    name: 'soak-client',
    minutes: 3,
    files: [
      ...below('test/unit', 'admin/ chaos/ cli/ client/ config/ harness/ integrations/ testing/'),
      ...below('test/cluster', 'admin/ client/ config/ integrations/ testing/ warming/'),
    ],
    covers: below('src', 'admin/ client/ integrations/ testing/ warming/'),
  },
  {
    name: 'soak-node',
    minutes: 5,
    files: [
      ...below('test/cluster', 'features/ node/ replication/ security/ server/'),
      'test/simulation/memory/',
      ...below(
        'test/unit',
        'consensus/ control/ features/ jobs/ membership/ node/ observability/ replication/ security/ server/ sites/ topology/',
      ),
    ],
    covers: below(
      'src',
      'consensus/ control/ features/ jobs/ membership/ node/ replication/ security/ server/ topology/',
    ),
  },
  {
    name: 'soak-calls',
    minutes: 8,
    files: below('test/simulation', 'call-order/ client/ model/ steady/'),
    covers: below(
      'src',
      'client/calls/ client/connection/ client/searches/ consensus/ control/ membership/ replication/ topology/',
    ),
  },
  {
    name: 'soak-cluster',
    minutes: 8,
    files: ['test/simulation/'],
    covers: below(
      'src',
      'client/connection/ client/sites/ consensus/ control/ features/ membership/ replication/ sites/ topology/',
    ),
  },
  {
    name: 'monitoring',
    minutes: 10,
    files: testsIn('test/services', 'collector dashboard prometheus'),
    servers: ['collector', 'dashboard', 'prometheus'],
    byName: true,
  },
  {
    name: 'kubernetes',
    minutes: 25,
    files: ['test/services/kubernetes'],
    servers: ['kubernetes', 'podman'],
    byName: true,
  },
  { name: 'image', minutes: 7, files: testsIn('test/services', 'image'), servers: ['podman'], byName: true },
  { name: 'guide', minutes: 3, packages: ['guide'], byName: true },
  { name: 'vendure', minutes: 5, packages: ['vendure'], servers: ['postgres'], byName: true },
  {
    name: 'redis-applications',
    minutes: 8,
    packages: ['redis-suites', 'directus', 'redis-frameworks'],
    servers: ['postgres', 'redis'],
    byName: true,
  },
]
