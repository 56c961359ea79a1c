/**
 * Which layer may import which (docs/internals/architecture.md). `LAYERS` is the whole law: a layer that is not listed beside
 * another may not import it. scripts/check/layers.ts runs it and makes sure that it has seen every file.
 */

/** What each folder of src may import, besides itself. */
const LAYERS = {
  kernel: [],
  wire: ['kernel'],
  engine: ['kernel'],
  membership: ['kernel', 'wire'],
  topology: ['kernel', 'wire'],
  security: ['kernel', 'wire', 'topology'],
  consensus: ['kernel', 'wire', 'topology'],
  jobs: ['kernel', 'topology'],
  replication: ['kernel', 'wire', 'engine', 'topology'],
  snapshot: ['kernel', 'wire', 'engine', 'topology', 'security', 'replication'],
  backup: ['kernel', 'wire', 'engine', 'topology', 'security', 'replication', 'snapshot'],
  control: ['kernel', 'wire', 'membership', 'topology', 'consensus', 'jobs', 'replication'],
  server: ['kernel', 'wire', 'engine', 'topology', 'security', 'replication', 'control'],
  // The core of the data plane, which is replication and server, reaches the features only through its ports.
  features: ['kernel', 'wire', 'engine', 'topology', 'security', 'replication', 'control', 'server'],
  observability: ['kernel', 'wire', 'topology'],
  client: ['kernel', 'wire', 'topology', 'security', 'observability'],
  // The modules that replace two modules of the client in the package ringcache-client.
  'client-package': ['kernel'],
  // The unary gateway of a node is a client inside its process.
  node: [
    'kernel',
    'wire',
    'engine',
    'membership',
    'topology',
    'security',
    'consensus',
    'jobs',
    'replication',
    'control',
    'server',
    'features',
    'snapshot',
    'backup',
    'observability',
    'client',
  ],
  // The page that runs in a browser.
  dashboard: ['kernel', 'wire'],
  config: ['kernel', 'wire', 'topology', 'security', 'jobs', 'observability'],
  admin: ['kernel', 'wire', 'topology', 'security', 'observability', 'client', 'config', 'backup'],
  // Entry points of the package: they choose the real clock themselves.
  integrations: ['kernel', 'wire', 'observability', 'client', 'adapters', 'sites'],
  sites: ['kernel', 'wire', 'topology', 'client'],
  warming: ['kernel', 'client', 'adapters', 'jobs', 'sites'],
  proxy: ['kernel', 'wire', 'topology', 'observability', 'client', 'admin', 'adapters'],
  testing: [
    'kernel',
    'wire',
    'engine',
    'membership',
    'topology',
    'security',
    'consensus',
    'jobs',
    'replication',
    'control',
    'server',
    'snapshot',
    'observability',
    'client',
    'node',
    'config',
  ],
  // Adapters implement ports. Of replication, snapshot and observability they see only types (the rule `adapters-see-types`).
  adapters: ['kernel', 'wire', 'topology', 'security', 'replication', 'snapshot', 'observability'],
}

/** Folders of src/replication: each may import those before it. */
const REPLICATION = ['state', 'large-values', 'log', 'followers', 'primary', 'catch-up', 'failover']

/** The files of src/node that only a node with a port runs. */
const NODE_PROCESS = '^src/node/(cache-node\\.ts$|process/|[^/]+/process-module\\.ts$)'

/** Where ports meet their adapters. They may import any layer below cli. */
const COMPOSITION_ROOTS = `${NODE_PROCESS}|^src/(client/(connect|connect-embedded|system-ports)\\.ts|admin/connect\\.ts|cli/)`

/** Packages that a layer uses itself, because they compute and touch nothing outside the process. */
const PACKAGES = {
  client: ['msgpackr', 'lz4-napi', 'lru-cache'],
  'client-package': ['msgpackr', 'lz4-napi', 'lru-cache'],
  snapshot: ['lz4-napi'],
  jobs: ['croner'],
  config: ['yaml'],
  dashboard: ['preact', 'uplot'],
  cli: ['commander'],
  proxy: ['lru-cache', 'wasmoon-lua5.1'],
  integrations: ['express-session', 'pg', 'cassandra-driver', 'avsc', '@opentelemetry', '@platformatic'],
}

/** Modules of Node.js that compute only, so that any layer may use them. */
const PURE_CORE = '^(node:)?(assert|buffer|crypto|events|path|stream|url|util|zlib)(/|$)'

const layerRules = Object.entries(LAYERS).map(([layer, allowed]) => ({
  name: `layer-${layer}`,
  comment: `src/${layer} may import ${allowed.length === 0 ? 'nothing else of src' : allowed.join(', ')}.`,
  severity: 'error',
  from: { path: `^src/${layer}/`, pathNot: COMPOSITION_ROOTS },
  to: { path: '^src/', pathNot: `^src/(${[layer, ...allowed].join('|')})/` },
}))

const replicationRules = REPLICATION.slice(0, -1).map((folder, i) => ({
  name: `replication-${folder}`,
  comment: `The folders of src/replication are in this order: ${REPLICATION.join(', ')}.`,
  severity: 'error',
  from: { path: `^src/replication/${folder}/` },
  to: { path: `^src/replication/(([^/]+\\.ts$)|(${REPLICATION.slice(i + 1).join('|')})/)` },
}))

const packageRules = Object.keys({ ...LAYERS, cli: [] })
  .filter((layer) => layer !== 'adapters')
  .map((layer) => ({
    name: `packages-${layer}`,
    comment: `src/${layer} may use ${(PACKAGES[layer] ?? ['no package']).join(', ')}; the outside world belongs to src/adapters.`,
    severity: 'error',
    from: { path: `^src/${layer}/` },
    to: {
      dependencyTypes: ['npm', 'npm-dev', 'npm-optional', 'npm-peer', 'npm-no-pkg', 'npm-unknown'],
      ...(PACKAGES[layer] === undefined ? {} : { pathNot: `node_modules/(${PACKAGES[layer].join('|')})/` }),
    },
  }))

module.exports = {
  forbidden: [
    ...layerRules,
    ...replicationRules,
    ...packageRules,
    {
      name: 'known-layers',
      comment: 'A new folder of src needs a line in LAYERS.',
      severity: 'error',
      from: { path: '^src/[^/]+/', pathNot: `^src/(${Object.keys(LAYERS).join('|')}|cli)/` },
      to: {},
    },
    {
      name: 'adapters-see-types',
      comment: 'An adapter implements an interface of these layers; it does not run their code.',
      severity: 'error',
      from: { path: '^src/adapters/' },
      to: {
        path: '^src/(replication|snapshot|observability)/',
        dependencyTypesNot: ['type-only'],
      },
    },
    {
      name: 'node-core-without-process',
      comment:
        'The core of a node also runs on virtual time, so it must not reach adapters through these files.',
      severity: 'error',
      from: { path: '^src/(node|testing)/', pathNot: [NODE_PROCESS, '^src/node/index\\.ts$'] },
      to: { path: NODE_PROCESS },
    },
    {
      name: 'composition-roots-below-cli',
      severity: 'error',
      from: { path: COMPOSITION_ROOTS, pathNot: '^src/(cli|admin)/' },
      to: { path: '^src/(cli|testing|admin)/' },
    },
    {
      name: 'outside-world',
      comment:
        'Files, sockets, processes and timers are reached through ports; src/adapters implements them.',
      severity: 'error',
      // Reading the one configuration file needs no port: src/config/load.ts is where it happens.
      // Nor does loading a package. The proxy keeps its two adapters in its own folder.
      from: {
        path: '^src/',
        pathNot:
          '^src/(adapters/|cli/|(config/load|client/package-loaders|proxy/server/listener|proxy/lua/interpreter)\\.ts$)',
      },
      to: { dependencyTypes: ['core'], pathNot: PURE_CORE },
    },
    {
      name: 'package-entries',
      comment: 'The entry points only re-export; what they show must not reach into an adapter.',
      severity: 'error',
      from: { path: '^src/[^/]+\\.ts$' },
      to: { path: '^src/(adapters|cli)/' },
    },
    {
      name: 'src-stands-alone',
      severity: 'error',
      from: { path: '^src/' },
      to: { path: '^(test|bench|scripts|examples)/' },
    },
    {
      name: 'bench-apart-from-test',
      comment: 'What benchmarks and tests share belongs in test/harness, which imports from neither.',
      severity: 'error',
      from: { path: '^(bench|test/harness)/' },
      to: { path: '^test/', pathNot: '^test/harness/' },
    },
    {
      name: 'test-apart-from-bench',
      comment: 'The tests of a benchmark belong in bench/test, and shared code in test/harness.',
      severity: 'error',
      from: { path: '^test/' },
      to: { path: '^bench/' },
    },
    {
      name: 'no-cycles',
      severity: 'error',
      from: {},
      to: { circular: true },
    },
    {
      name: 'no-orphans',
      comment: 'A module that imports nothing and that nothing imports.',
      severity: 'error',
      from: { orphan: true, path: '^src/', pathNot: ['^src/index\\.ts$', '^src/[^/]+/index\\.ts$'] },
      to: {},
    },
    {
      name: 'resolvable',
      severity: 'error',
      from: {},
      to: { couldNotResolve: true },
    },
    {
      name: 'no-dev-packages-in-src',
      comment:
        'An optional peer is a development package too, for the tests. The build bundles the packages of authority.ts, aws-sdk.ts, schedule.ts and the dashboard.',
      severity: 'error',
      from: {
        path: '^src/',
        pathNot: '^src/(dashboard/|adapters/(tls/authority|backup/s3/aws-sdk)\\.ts$|jobs/schedule\\.ts$)',
      },
      to: {
        dependencyTypes: ['npm-dev', 'npm-no-pkg', 'npm-unknown'],
        pathNot: `^node_modules/(@types/)?(${Object.keys(require('./package.json').peerDependenciesMeta).join('|')})/`,
      },
    },
  ],
  options: {
    doNotFollow: { path: 'node_modules' },
    exclude: { path: '^(dist|node_modules/\\.|test/packages/|examples/vendure/)' },
    tsPreCompilationDeps: true,
    tsConfig: { fileName: 'tsconfig.json' },
    enhancedResolveOptions: {
      exportsFields: ['exports'],
      conditionNames: ['import', 'node', 'default', 'types'],
    },
  },
}
