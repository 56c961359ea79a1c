#!/usr/bin/env bash
# Runs a real Kubernetes with three machines on one Linux host with cgroup v1. It needs root, but no image registry.
#
#     cluster.sh up             starts it, and imports the archives in $WORK/images on every machine
#     cluster.sh run COMMAND…   runs a command inside, in the current folder
#     cluster.sh down           ends everything
#
# WORK names an empty folder, and PATH must lead to the programs that `scripts/install-services.sh kubernetes` installs.
#
# Everything runs in its own network, mount, process and cgroup namespaces. Nothing has a route outside, and no setting
# of the host changes. The volumes are folders without a size limit, and there is no kube-proxy.
set -u
fail() { echo "kubernetes: $*" >&2; exit 1; }
SELF=$(realpath "$0") S=$WORK/state IMAGES=$WORK/images MACHINES=3
API=10.96.0.1 DNS=10.96.0.10 OTHER_DNS=10.96.0.11
export KUBECONFIG=$S/kubeconfig KUBECACHEDIR=$S/cache HELM_CACHE_HOME=$S/cache HELM_CONFIG_HOME=$S/cache HELM_DATA_HOME=$S/cache

within() { local end=$((SECONDS + $1)); until "${@:2}" >/dev/null 2>&1; do ((SECONDS < end)) || return 1; sleep 0.5; done; }
child() { tr -d ' ' <"/proc/$1/task/$1/children"; }
# The first process inside, if it is still the one that this script started.
first() { local pid; pid=$(cat "$S/pid" 2>/dev/null) && grep -qaF "$SELF" "/proc/$pid/cmdline" 2>/dev/null && child "$pid"; }
controllers() { findmnt -rnt cgroup -o TARGET; }

# Moves this shell into a new cgroup below its present one, in every hierarchy, and prints the folders.
descend() {
  local mount parent
  for mount in $(controllers); do
    parent=$mount$(grep -E "^[0-9]+:(name=)?${mount##*/}:" /proc/self/cgroup | cut -d: -f3)
    mkdir -p "$parent/$1"
    [ ! -f "$parent/cpuset.cpus" ] || for f in cpus mems; do cat "$parent/cpuset.$f" >"$parent/$1/cpuset.$f"; done
    echo $$ >"$parent/$1/cgroup.procs"
    echo "$parent/$1"
  done
}
isolate() { exec unshare --net --mount --pid --cgroup --uts --ipc --fork --kill-child --mount-proc catatonit -- bash "$SELF" "$@"; }

# Shows only our own cgroups, and makes the settings of the host read-only. Those of the network belong to the namespace.
confine() {
  local mounts mount options
  mounts=$(findmnt -rnt cgroup -o TARGET,FS-OPTIONS)
  umount -l /sys
  mount -t sysfs -o ro sysfs /sys
  mount -t tmpfs tmpfs /sys/fs/cgroup
  while read -r mount options; do mkdir "$mount"; mount -t cgroup -o "$options" cgroup "$mount"; done <<<"$mounts"
  mount --bind /proc/sys /proc/sys
  mount --bind /proc/sys/net /proc/sys/net
  mount -o remount,bind,ro /proc/sys
  [ ! -w /proc/sys/vm/overcommit_memory ]
  mount -t tmpfs tmpfs /run
  mkdir -p "$S/$1"/{lib,log}
  mount --bind "$S/$1/lib" /var/lib
  mount --bind "$S/$1/log" /var/log
  hostname "$1"
  ip link set lo up
  echo 1 >/proc/sys/net/ipv4/ip_forward
}

# Packs the image of the container that holds a pod's namespaces.
pause_image() (
  set -e
  mkdir "$S/pause"
  cd "$S/pause"
  tar -cf layer.tar -C "$(dirname "$(command -v catatonit)")" catatonit
  cat >config.json <<END
{ "architecture": "$(dpkg --print-architecture)", "os": "linux", "config": { "User": "65535:65535", "Entrypoint": ["/catatonit", "-P"] },
  "rootfs": { "type": "layers", "diff_ids": ["sha256:$(sha256sum layer.tar | cut -c1-64)"] } }
END
  echo '[{ "Config": "config.json", "RepoTags": ["localhost/pause:1"], "Layers": ["layer.tar"] }]' >manifest.json
  tar -cf "$IMAGES/pause.tar" manifest.json config.json layer.tar
)

# One certificate serves every part of this throwaway cluster.
certificates() (
  cd "$S"
  openssl req -x509 -newkey rsa:2048 -nodes -days 7 -subj /CN=test-ca -keyout ca.key -out ca.crt
  openssl req -x509 -newkey rsa:2048 -nodes -days 7 -subj /O=system:masters/CN=admin -keyout all.key -out all.crt -CA ca.crt -CAkey ca.key \
    -addext basicConstraints=CA:false -addext "subjectAltName=IP:$API"
  cat >kubeconfig <<END
{ apiVersion: v1, kind: Config, current-context: test, contexts: [{ name: test, context: { cluster: test, user: test } }],
  clusters: [{ name: test, cluster: { server: 'https://$API', certificate-authority: '$S/ca.crt' } }],
  users: [{ name: test, user: { client-certificate: '$S/all.crt', client-key: '$S/all.key' } }] }
END
  chmod 600 kubeconfig
)

# The control plane. Without kube-proxy, it simply owns the service addresses of the API and of DNS.
control() {
  set -e; confine control
  ip link add lan type bridge
  for address in 10.200.0.254/24 $API/32 $DNS/32 $OTHER_DNS/32; do ip addr add $address dev lan; done
  ip link set lan address 02:00:00:00:00:fe up
  for ((n = 1; n <= MACHINES; n++)); do ip route add 10.244.$n.0/24 via 10.200.0.$n; done
  cd "$S"
  etcd --data-dir /var/lib/etcd --unsafe-no-fsync >/var/log/etcd 2>&1 &
  kube-apiserver --etcd-servers=http://127.0.0.1:2379 --secure-port=443 --advertise-address=10.200.0.254 --service-cluster-ip-range=10.96.0.0/24 \
    --tls-cert-file=all.crt --tls-private-key-file=all.key --client-ca-file=ca.crt --authorization-mode=RBAC \
    --service-account-key-file=all.key --service-account-signing-key-file=all.key --service-account-issuer=test \
    --kubelet-client-certificate=all.crt --kubelet-client-key=all.key --kubelet-preferred-address-types=InternalIP >/var/log/api 2>&1 &
  within 120 kubectl get --raw /readyz
  kube-controller-manager --kubeconfig=kubeconfig --leader-elect=false --secure-port=0 --root-ca-file=ca.crt \
    --service-account-private-key-file=all.key --flex-volume-plugin-dir=/var/lib/flex >/var/log/controllers 2>&1 &
  kube-scheduler --kubeconfig=kubeconfig --leader-elect=false --secure-port=0 >/var/log/scheduler 2>&1 &
  # Answers are cached for 30 s, as usual. The second address has a cache of its own, as a machine has with NodeLocal DNSCache.
  for address in $DNS $OTHER_DNS; do
    printf '.:53 {\n bind %s\n errors\n kubernetes cluster.local in-addr.arpa {\n  kubeconfig %s test\n  ttl 30\n }\n cache 30\n}\n' \
      $address "$KUBECONFIG"
  done >Corefile
  coredns -conf Corefile >/var/log/dns 2>&1 &
  touch control/ready
  wait
}

# A machine has its own containerd, kubelet, zone and range of pod addresses.
machine() {
  local n=$1 d=$S/machine$1
  set -e; confine machine$n
  # kubelet insists on these settings of the host. It gets read-only files with the values that it wants, and the host keeps its own.
  for setting in vm/{overcommit_memory=1,panic_on_oom=0} kernel/{panic=10,panic_on_oops=1,keys/root_maxkeys=1000000,keys/root_maxbytes=25000000}; do
    file=$(mktemp -p /run); echo "${setting#*=}" >"$file"; mount --bind -o ro "$file" "/proc/sys/${setting%=*}"
  done
  mount --make-rshared /
  within 30 ip link set eth0 address 02:00:00:00:00:0$n up
  ip addr add 10.200.0.$n/24 dev eth0
  for range in 10.96.0.0/24 10.244.0.0/16; do ip route add $range via 10.200.0.254; done
  # Packets to a deleted pod vanish, as with Calico.
  ip route add blackhole 10.244.$n.0/24
  mkdir -p "$d/cni"
  cat >"$d/cni/pods.conflist" <<END
{ "cniVersion": "1.0.0", "name": "pods", "plugins": [{ "type": "ptp",
  "ipam": { "type": "host-local", "subnet": "10.244.$n.0/24", "routes": [{ "dst": "10.0.0.0/8" }] } }] }
END
  cat >"$d/containerd.toml" <<END
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:1"
restrict_oom_score_adj = true
disable_apparmor = true
cni = { bin_dir = "/usr/lib/cni", conf_dir = "$d/cni" }
END
  cat >"$d/kubelet.yaml" <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: { x509: { clientCAFile: '$S/ca.crt' }, webhook: { enabled: false } }
authorization: { mode: AlwaysAllow }
clusterDNS: [$DNS]
clusterDomain: cluster.local
resolvConf: ''
cgroupDriver: cgroupfs
failCgroupV1: false
failSwapOn: false
oomScoreAdj: 0
makeIPTablesUtilChains: false
volumePluginDir: /var/lib/flex
imageGCHighThresholdPercent: 100
evictionHard: { memory.available: 100Mi }
END
  containerd --config "$d/containerd.toml" >>/var/log/containerd 2>&1 &
  within 60 ctr version
  for image in "$IMAGES"/*.tar; do ctr -n k8s.io images import "$image"; done
  kubelet --config "$d/kubelet.yaml" --kubeconfig "$KUBECONFIG" --node-ip 10.200.0.$n \
    --node-labels topology.kubernetes.io/zone=zone$n >>/var/log/kubelet 2>&1 &
  wait
}

plug() {
  local n=$1 pid
  setsid bash "$SELF" _boot "$n" >>"$S/machine$n.log" 2>&1 </dev/null &
  pid=$!
  within 30 grep -q unshare /proc/$pid/comm && within 30 grep -q . /proc/$pid/task/$pid/children || return 1
  ip link add port$n type veth peer name eth0 netns "$(child $pid)" && ip link set port$n master lan up
}

# Like network disks, the volumes belong to root, are not empty, and fit any machine.
volumes() {
  echo '{ apiVersion: storage.k8s.io/v1, kind: StorageClass, provisioner: kubernetes.io/no-provisioner, volumeBindingMode: WaitForFirstConsumer,
    metadata: { name: standard, annotations: { storageclass.kubernetes.io/is-default-class: "true" } } }' | sed '1i---'
  for i in {1..40}; do
    mkdir -p "$S/volumes/$i/lost+found"
    echo "---
{ apiVersion: v1, kind: PersistentVolume, metadata: { name: volume$i }, spec: { storageClassName: standard, capacity: { storage: 8Gi },
  accessModes: [ReadWriteOnce], local: { path: '$S/volumes/$i' },
  nodeAffinity: { required: { nodeSelectorTerms: [{ matchExpressions: [{ key: kubernetes.io/os, operator: Exists }] }] } } } }"
  done
}

run() {
  local pid; pid=$(first) && [ -n "$pid" ] || fail 'the cluster does not run'
  nsenter -t "$pid" --net --mount --pid --uts --ipc --cgroup env -C "$PWD" "$@"
}
ready() { [ "$(run kubectl get nodes --no-headers | grep -cw Ready)" = $MACHINES ] && run kubectl get serviceaccount default; }

up() {
  [ -n "$(controllers)" ] || fail 'this machine has no cgroup v1'
  mkdir "$S" && pause_image && certificates 2>"$S/openssl.log" || fail "the folder $S cannot be prepared"
  setsid bash "$SELF" _start >"$S/control.log" 2>&1 </dev/null &
  echo $! >"$S/pid"
  within 300 test -e "$S/control/ready" || fail "the control plane has not started: $(tail "$S/control.log" "$S"/control/log/*)"
  for ((n = 1; n <= MACHINES; n++)); do run bash "$SELF" _plug $n; done
  volumes | run kubectl create -f - >/dev/null
  within 600 ready || fail "the machines have not started: $(tail "$S"/machine*.log "$S"/machine*/log/kubelet)"
}

# When the first process of a process namespace ends, the kernel ends all the others, and the mounts and links go with them.
down() {
  local pid folder
  if pid=$(first) && [ -n "$pid" ]; then kill -KILL "$pid"; within 60 test ! -e "/proc/$pid/ns/net"; fi
  [ ! -f "$S/cgroups" ] || while read -r folder; do
    [ ! -d "$folder" ] || within 30 find "$folder" -depth -type d -delete || echo "left: $folder"
  done <"$S/cgroups"
  rm -rf --one-file-system "$S"
}

case ${1:-} in
  up | down) $1 ;;
  run) run "${@:2}" ;;
  _start) descend "rck8s$$" >"$S/cgroups"; isolate _control ;;
  _control) control ;;
  _plug) for mount in $(controllers); do echo $$ >"$mount/cgroup.procs"; done; plug "$2" ;;
  _boot) descend "machine$2" >/dev/null; isolate _machine "$2" ;;
  _machine) machine "$2" ;;
  *) sed -n '2,11p' "$SELF"; exit 2 ;;
esac
