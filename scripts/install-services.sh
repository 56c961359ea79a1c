#!/usr/bin/env bash
# Installs the third-party servers for the benchmarks and for the tests of the project `services`. ringcache itself
# needs none of these servers.
#
#     scripts/install-services.sh [NAME…]
#
# Without a name, the script installs all servers that are not marked "only by name".
#
#     redis, memcached   the distribution's packages
#     nginx, haproxy     the distribution's packages
#     postgres           the distribution's PostgreSQL and PgBouncer
#     cassandra          fetched with Maven into .ringcache/services; runs on Java 11 or 17
#     kafka              fetched with Maven into .ringcache/services; runs on Java 17 or later
#     prometheus         the distribution's package, with promtool; only by name
#     dashboard          the distribution's Chromium; only by name
#     kubernetes         Kubernetes, CoreDNS and Helm from conda-forge, and the distribution's containerd; only by name
#     podman             the distribution's Podman, and a minimal Debian for a base image; on Debian 12, only by name
#     python             grpcio-tools and msgpack, installed with pip into a virtual environment in .ringcache/services
#     s3                 versitygw, a server of the S3 protocol, built with Go into .ringcache/services
#     collector          an OpenTelemetry Collector, built in the same way, which takes minutes; only by name
#
# The script installs only the missing servers, in parallel, so it can be run again at any time.
#
# The exit code is 0 if all servers are installed, 1 if an installation failed (the message says what to do), and 2 for
# an unknown name.
set -euo pipefail

root="$(cd "$(dirname "$0")/.." && pwd)"
services=$root/.ringcache/services

has() {
  PATH=$PATH:/usr/sbin command -v "$1" >/dev/null 2>&1
}

fail() {
  echo "services: $1" >&2
  exit 1
}

install_s3() {
  local module=github.com/versity/versitygw/cmd/versitygw@v1.8.0
  [ ! -x "$services/bin/versitygw" ] || return 0
  has go || fail "missing versitygw; it is built with Go, which is not installed"
  GOBIN="$services/bin" GOFLAGS=-trimpath timeout 900 go install "$module" 2>/dev/null ||
    fail "Go could not build $module; run 'GOBIN=$services/bin go install $module' to see why"
  echo "services: built $module (at $SECONDS s)"
}

install_collector() {
  local folder=$services/collector
  [ ! -x "$services/bin/otelcol" ] || return 0
  has go || fail "missing the OpenTelemetry Collector; it is built with Go, which is not installed"
  mkdir -p "$folder"
  cp "$root"/test/harness/collector/{go.mod,main.go} "$folder"
  # Optimisation is switched off, so that the collector compiles faster.
  timeout 900 go build -C "$folder" -mod=mod -trimpath -gcflags=all='-N -l' -ldflags='-s -w' -o ../bin/otelcol . \
    >"$folder/install.log" 2>&1 || fail "Go could not build the collector; see $folder/install.log"
  echo "services: built the collector (at $SECONDS s)"
}

install_kubernetes() {
  local folder=$services/kubernetes
  [ ! -x "$folder/bin/coredns" ] || return 0
  has micromamba || fail "missing Kubernetes, etcd, CoreDNS and Helm; install micromamba, or put them into $folder/bin"
  rm -rf "$folder"
  mkdir -p "$services"
  timeout 900 micromamba create --yes --prefix "$folder" --override-channels --channel conda-forge \
    kubernetes-server kubernetes-client kubernetes-helm etcd coredns >"$folder.log" 2>&1 || fail "micromamba could not fetch Kubernetes; see $folder.log"
  echo "services: fetched Kubernetes and Helm (at $SECONDS s)"
}

install_python() {
  local folder=$services/python pins=$root/test/harness/python/requirements.txt
  ! cmp -s "$pins" "$folder/requirements.txt" || return 0
  has python3 || fail "missing grpcio-tools; it needs Python 3, which is not installed"
  mkdir -p "$services"
  { python3 -m venv --clear "$folder" &&
    timeout 900 "$folder/bin/pip" install --disable-pip-version-check --no-compile --only-binary :all: --requirement "$pins"; } \
    >"$folder.log" 2>&1 || fail "pip could not install grpcio-tools; see $folder.log"
  # The copy of requirements.txt marks the virtual environment as complete.
  cp "$pins" "$folder"
  echo "services: installed grpcio-tools (at $SECONDS s)"
}

# Fetches the files of a minimal Debian. The image test builds its base image from these files, and so needs no image
# registry. Node.js 26 needs libatomic.
install_debian() {
  local archive=$services/bookworm.tar sources=/etc/apt/sources.list.d/debian.sources
  [ ! -f "$archive" ] || return 0
  [ -f "$sources" ] || sources=/etc/apt/sources.list
  mkdir -p "$services"
  timeout 900 unshare --mount mmdebstrap --variant=minbase --include=libatomic1 --mode=root --dpkgopt='path-exclude=/usr/share/'{man,doc,locale}'/*' \
    --chrooted-customize-hook='useradd --create-home --uid 1000 --user-group node' bookworm - "$sources" \
    >"$archive.partial" 2>"$archive.log" || fail "mmdebstrap, which needs root, could not fetch Debian 12; see $archive.log"
  mv "$archive.partial" "$archive"
  echo "services: fetched a minimal Debian (at $SECONDS s)"
}

# Fetches the JAR files of a Java server with Maven. Usage: fetch_jars NAME TITLE FOLDER_OF_POM
fetch_jars() {
  local folder=$services/$1
  [ ! -d "$folder/lib" ] || return 0
  has mvn || fail "missing $2; it is fetched with Maven, which is not installed"
  mkdir -p "$folder"
  cp "$root/test/harness/$3/pom.xml" "$folder"
  # Download into `partial`, and rename that folder to `lib` only when the download is complete.
  MAVEN_OPTS="${MAVEN_OPTS:-} -XX:TieredStopAtLevel=1 -XX:+UseSerialGC" timeout 900 mvn --batch-mode --file "$folder/pom.xml" \
    org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies -Dmaven.artifact.threads=16 \
    -DincludeScope=runtime -DoutputDirectory="$folder/partial" >"$folder/install.log" 2>&1 ||
    fail "Maven could not fetch $2; see $folder/install.log"
  mv "$folder/partial" "$folder/lib"
  echo "services: fetched $2 (at $SECONDS s)"
}

install_cassandra() {
  fetch_jars cassandra Cassandra databases
}

install_kafka() {
  fetch_jars kafka Kafka kafka
}

install_packages() {
  has apt-get || fail "missing $*; this script knows only apt-get, install them with your package manager"
  [ "$(id -u)" -eq 0 ] || fail "missing $*; run: sudo apt-get install -y --no-install-recommends $*"

  # Install a temporary policy that keeps the packages from starting daemons on their default ports. An existing policy,
  # which container images often have, is left in place.
  policy=/usr/sbin/policy-rc.d
  if [ ! -e "$policy" ]; then
    printf '#!/bin/sh\nexit 101\n' >"$policy"
    chmod +x "$policy"
    trap 'rm -f "$policy"' EXIT
  fi

  export DEBIAN_FRONTEND=noninteractive
  local install=(apt-get install -y -qq --no-install-recommends "$@")
  # The package lists may be absent or out of date: fetch them only when the first try fails.
  "${install[@]}" >/dev/null 2>&1 || { apt-get update -qq && "${install[@]}"; } >/dev/null ||
    fail "apt-get could not install $*; run 'apt-get install $*' to see why"
  echo "services: installed $* (at $SECONDS s)"
}

[ $# -gt 0 ] || set -- redis memcached nginx haproxy postgres cassandra kafka python s3
packages=()
steps=()
for name in "$@"; do
  case $name in
    redis) has redis-server && has redis-cli || packages+=(redis-server) ;;
    dashboard) has chromium || packages+=(chromium) ;;
    memcached) has memcached || packages+=(memcached) ;;
    nginx | haproxy) has "$name" || packages+=("$name") ;;
    prometheus) has prometheus && has promtool || packages+=(prometheus) ;;
    podman)
      for package in podman podman-compose buildah runc netavark aardvark-dns catatonit iptables iproute2 mmdebstrap; do
        dpkg --status "$package" >/dev/null 2>&1 || packages+=("$package")
      done
      ;;
    kubernetes)
      for package in containerd runc containernetworking-plugins catatonit iproute2 openssl; do
        dpkg --status "$package" >/dev/null 2>&1 || packages+=("$package")
      done
      steps+=(install_kubernetes)
      ;;
    postgres)
      has initdb || compgen -G '/usr/lib/postgresql/*/bin/initdb' >/dev/null || packages+=(postgresql)
      has pgbouncer || packages+=(pgbouncer)
      ;;
    cassandra | collector | kafka | python | s3) steps+=("install_$name") ;;
    *)
      echo "services: unknown name $name; choose from redis, memcached, nginx, haproxy, postgres, cassandra, kafka, prometheus, dashboard, collector, kubernetes, podman, python and s3" >&2
      exit 2
      ;;
  esac
done

running=()
for step in ${steps[@]+"${steps[@]}"}; do
  "$step" &
  running+=($!)
done
if [ ${#packages[@]} -gt 0 ]; then
  install_packages "${packages[@]}" &
  running+=($!)
fi

status=0
for process in ${running[@]+"${running[@]}"}; do
  wait "$process" || status=1
done
# `install_debian` runs last, because it needs the package mmdebstrap.
if [[ $status -eq 0 && " $* " == *" podman "* ]]; then install_debian; fi
[ "$status" -ne 0 ] || echo "services: $* installed"
exit "$status"
