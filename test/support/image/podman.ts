/**
 * Runs an isolated Podman that needs neither a daemon nor an image registry. Its images, volumes and settings are in a
 * temporary folder. Its networks, mounts and processes are in separate Linux namespaces, which end with this process.
 */

import { execFileSync } from 'node:child_process'
import {
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  realpathSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { basename, join } from 'node:path'
import { Recorded, THIS_BUILD } from '../../harness/processes.ts'

const DEBIAN = join(THIS_BUILD, '.ringcache/services/bookworm.tar')
/** The release of Node.js in each base image that the Dockerfile of this or the previous release names. */
const NODE_RELEASES: Readonly<Record<string, string>> = { 'node:26-bookworm-slim': '26.15.1' }
/** The path at which the user's npm settings are mounted during the image build. */
const NPM_SETTINGS = '/etc/npmrc'
/**
 * The certificate authorities that Node.js trusts on this machine, which the build needs to reach a private registry.
 */
const { NODE_EXTRA_CA_CERTS: EXTRA_AUTHORITIES } = process.env

/** Whether Podman can be used here. `scripts/install-services.sh podman` installs it. */
export const hasPodman: boolean = process.getuid?.() === 0 && existsSync(DEBIAN)

export class Podman {
  readonly #folder = mkdtempSync(join(tmpdir(), 'ringcache-podman-'))
  readonly #env = writeSettings(this.#folder)
  /**
   * The Podman flag that sets the parent cgroup of the containers. The cgroup's name is relative, so it becomes a child
   * of this process's cgroup (cgroup v1) or a sibling (cgroup v2).
   */
  readonly #cgroupFlag = `--cgroup-parent=${basename(this.#folder)}`
  readonly #namespaces = new Recorded('unshare', [
    ...['--net', '--pid', '--mount-proc', '--kill-child'],
    ...['sh', '-c', 'ip link set lo up && echo ready && exec catatonit -P'],
  ])

  /** Builds the Dockerfile of a checkout. This is the only step that uses the machine's network and npm settings. */
  async build(tag: string, checkout = '.'): Promise<void> {
    await this.#namespaces.printed(/ready/)
    const variables = ['PATH=/usr/local/bin:/usr/sbin:/usr/bin', `NPM_CONFIG_USERCONFIG=${NPM_SETTINGS}`]
    if (EXTRA_AUTHORITIES !== undefined) variables.push(`NPM_CONFIG_CAFILE=${EXTRA_AUTHORITIES}`)
    const changes = variables.map((one) => `--change=ENV ${one}`)
    const base = /^FROM (\S+)/m.exec(readFileSync(join(checkout, 'Dockerfile'), 'utf8'))?.[1] ?? ''
    const nodeRelease = NODE_RELEASES[base]
    if (nodeRelease === undefined) throw new Error(`add the base image ${base} to NODE_RELEASES`)
    await this.call('import', ...changes, writeBaseImage(this.#folder, nodeRelease), base)
    const flags = ['--pull=never', '--format=docker', '--layers=false', '--network=host', this.#cgroupFlag]
    await this.#enter(['podman', 'build', ...flags, ...npmMounts(), '--tag', tag, checkout], 'machine')
  }

  /**
   * Runs a Podman command, and returns its output.
   * @throws Error containing the output unless the command exits with 0
   */
  call(...words: readonly string[]): Promise<string> {
    return this.#enter(['podman', ...words])
  }

  run(...words: readonly string[]): Promise<string> {
    return this.call('run', this.#cgroupFlag, ...words)
  }

  /**
   * Runs podman-compose. Version 1.0.3 exits with 0 even after a failure, so the caller has to check the containers.
   */
  compose(...words: readonly string[]): Promise<string> {
    return this.#enter([
      'podman-compose',
      '-p',
      'ringcache',
      `--podman-run-args=${this.#cgroupFlag}`,
      ...words,
    ])
  }

  /** Removes all containers and volumes. */
  async clear(): Promise<void> {
    await this.call('rm', '--all', '--force', '--time=0')
    await this.call('volume', 'prune', '--force')
  }

  async close(): Promise<void> {
    await this.#namespaces.end('SIGKILL')
    await this.#namespaces.finished
    rmSync(this.#folder, { recursive: true, force: true })
    const cgroups = ['-type', 'd', '-path', `*/${basename(this.#folder)}*`]
    execFileSync('find', ['/sys/fs/cgroup', '-ignore_readdir_race', ...cgroups, '-delete'])
  }

  async #enter(command: readonly string[], network: 'own' | 'machine' = 'own'): Promise<string> {
    const files = `/proc/${this.#namespaces.child.pid}/ns`
    const flags = [`--mount=${files}/mnt`, `--pid=${files}/pid_for_children`, `--wdns=${THIS_BUILD}`]
    if (network === 'own') flags.push(`--net=${files}/net`)
    const { code, output } = await new Recorded('nsenter', [...flags, ...command], { env: this.#env })
      .finished
    if (code !== 0) throw new Error(`${command.join(' ')} ended with ${code}:\n${output}`)
    return output.trim()
  }
}

/** Writes Podman's configuration files, and returns the environment variables that point Podman to them. */
function writeSettings(folder: string): NodeJS.ProcessEnv {
  const write = (name: string, text: string): string => {
    writeFileSync(join(folder, name), text)
    return join(folder, name)
  }
  // Use this process's hard limit on open files for the containers, because Podman's default may exceed it.
  const filesMax = printedBy('sh', '-c', 'ulimit -Hn')
  return {
    TMPDIR: folder,
    // Disable the timers for health checks, which would be created in the machine's systemd. The tests run the checks
    // themselves.
    DISABLE_HC_SYSTEMD: 'true',
    CONTAINERS_REGISTRIES_CONF: write('registries.conf', ''),
    CONTAINERS_STORAGE_CONF: write(
      'storage.conf',
      `[storage]
      driver = "overlay"
      graphroot = "${folder}/graph"
      runroot = "${folder}/run"`,
    ),
    CONTAINERS_CONF: write(
      'containers.conf',
      `[containers]
      default_ulimits = ["nofile=${filesMax}:${filesMax}", "nproc=4096:4096"]
      # The look-up of a container that does not run yet gets no answer in this network.
      dns_options = ["timeout:1", "attempts:1"]
      log_driver = "k8s-file"
      cgroups = "no-conmon"
      [engine]
      cgroup_manager = "cgroupfs"
      events_logger = "file"
      lock_type = "file"
      runtime = "runc"
      pull_policy = "never"
      tmp_dir = "${folder}/tmp"
      [network]
      network_backend = "netavark"
      network_config_dir = "${folder}/networks"`,
    ),
  }
}

/** Returns an archive that stands in for the official image: a minimal Debian with Node.js and npm. */
function writeBaseImage(folder: string, nodeRelease: string): string {
  const local = join(folder, 'usr/local')
  const node = printedBy(join(THIS_BUILD, 'scripts/install-node.sh'), nodeRelease)
  const npm = join(realpathSync(printedBy('sh', '-c', 'command -v npm')), '../..')
  mkdirSync(join(local, 'bin'), { recursive: true })
  cpSync(join(node, 'node'), join(local, 'bin/node'))
  cpSync(npm, join(local, 'lib/node_modules/npm'), { recursive: true })
  for (const name of ['npm', 'npx'])
    symlinkSync(`../lib/node_modules/npm/bin/${name}-cli.js`, join(local, 'bin', name))
  const archive = join(folder, 'base.tar')
  cpSync(DEBIAN, archive)
  // Append only the new paths, because Podman refuses an archive that contains a folder twice.
  const added = ['bin/node', 'bin/npm', 'bin/npx', 'lib/node_modules'].map((name) => `usr/local/${name}`)
  execFileSync('tar', ['--append', '--file', archive, '--directory', folder, ...added])
  return archive
}

function npmMounts(): string[] {
  const targets = { userconfig: NPM_SETTINGS, globalconfig: '/usr/local/etc/npmrc', cafile: undefined }
  return Object.entries(targets).flatMap(([setting, target]) => {
    const file = (setting === 'cafile' && EXTRA_AUTHORITIES) || printedBy('npm', 'config', 'get', setting)
    return existsSync(file) ? [`--volume=${file}:${target ?? file}:ro`] : []
  })
}

function printedBy(program: string, ...args: readonly string[]): string {
  return execFileSync(program, args, { encoding: 'utf8', stdio: 'pipe' }).trim()
}
