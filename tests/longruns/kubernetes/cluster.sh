#!/usr/bin/env bash
# A real Kubernetes cluster of four machines on this one, without an image registry. pods.py uses it.
#
#   cluster.sh FOLDER up IMAGE...     start it in an empty FOLDER, with these images from Docker, and wait until it is ready
#   cluster.sh FOLDER run COMMAND...  run a command in the cluster's network, where kubectl works
#   cluster.sh FOLDER down            end every process, and delete FOLDER
#
# It needs root, cgroup v1, and Kubernetes' programs on PATH. It has no DNS server: start one on port 53 with "run".
#
# Everything runs below one process with its own PID, mount and network namespaces, the hub. It has the control plane and a
# bridge. Each machine is a further set of namespaces, with containerd, a kubelet and kube-proxy. No link leads to the host.
set -euo pipefail
self=$(readlink -f "$0") state=$(readlink -f "$1")
machines=(1 2 3 4) cgroup=gitquorum-$(basename "$state") pause=example.test/pause:1
hub=10.199.0.1 # machine N is 10.199.0.1N, and its pods are in 10.200.N.0/24
export KUBECONFIG=$state/kubeconfig

await() {
  local end=$((SECONDS + 600))
  until "$@" >/dev/null 2>&1; do
    ((SECONDS < end)) || { echo "timed out: $*" >&2; return 1; }
    sleep 1
  done
}
hub_pid() { pgrep -P "$(cat "$state/pid")"; }

start_proxy() { # the conntrack settings are the host's, so they stay as they are
  kube-proxy --kubeconfig="$KUBECONFIG" --hostname-override="$1" --cluster-cidr=10.200.0.0/16 --conntrack-max-per-core=0 \
    --conntrack-tcp-timeout-established=0 --conntrack-tcp-timeout-close-wait=0 --oom-score-adj=0 >"$state/$1-proxy.log" 2>&1 &
}

protect_sysctls() { # the kubelet would write six of the host's sysctls, so it gets plain files with the values that it wants
  mkdir -p /run/sysctl/net
  mount --bind /proc/sys/net /run/sysctl/net
  mount --bind -o ro /proc/sys /proc/sys
  mount --bind /run/sysctl/net /proc/sys/net
  for pair in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
    kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    file=/run/sysctl/$(basename "${pair%=*}")
    echo "${pair#*=}" >"$file"
    [ ! -e "/proc/sys/${pair%=*}" ] || mount --bind "$file" "/proc/sys/${pair%=*}"
  done
}

make_credentials() { # one CA, one certificate and one admin token for all components; pods get their own tokens
  openssl req -x509 -newkey rsa:2048 -nodes -keyout ca.key -out ca.pem -subj /CN=ca -days 30 2>/dev/null
  openssl req -x509 -newkey rsa:2048 -nodes -keyout tls.key -out tls.pem -subj /CN=api -days 30 -CA ca.pem -CAkey ca.key \
    -addext basicConstraints=CA:FALSE -addext "subjectAltName=IP:$hub,IP:10.96.0.1" 2>/dev/null
  token=$(openssl rand -hex 16)
  echo "$token,admin,admin,system:masters" >tokens.csv
  kubectl config set-cluster test --server="https://$hub:6443" --certificate-authority=ca.pem --embed-certs
  kubectl config set-credentials test --token="$token"
  kubectl config set-context test --cluster=test --user=test
  kubectl config use-context test
}

make_volumes() { # like network block storage, a volume can follow its pod to any machine
  for number in $(seq 32); do
    mkdir -p "volumes/$number/lost+found"
    cat <<YAML
{apiVersion: v1, kind: PersistentVolume, metadata: {name: volume-$number}, spec: {capacity: {storage: 100Gi},
 accessModes: [ReadWriteOnce], storageClassName: block, local: {path: $state/volumes/$number}, nodeAffinity: {required:
 {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: Exists}]}]}}}}
---
YAML
  done
  cat <<YAML
{apiVersion: storage.k8s.io/v1, kind: StorageClass, provisioner: kubernetes.io/no-provisioner,
 metadata: {name: block, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}}
YAML
}

unpack_images() { # only once, because it is slow; the machines get hard links to the layers
  printf 'version = 2\ndisabled_plugins = ["io.containerd.grpc.v1.cri", "io.containerd.internal.v1.opt"]\n' >images.toml
  containerd --config images.toml --root "$state/images" >images.log 2>&1 &
  await ctr version
  ctr -n k8s.io images import images.tar >/dev/null
  kill $!; wait $!
  for n in "${machines[@]}"; do
    mkdir -p "node$n/lib"
    cp -al images "node$n/lib/containerd"
    (cd images && find . -maxdepth 2 -name '*.db' -exec cp --remove-destination {} "../node$n/lib/containerd/{}" \;)
  done
}

run_hub() {
  mount -t tmpfs tmpfs /run
  unpack_images
  protect_sysctls
  ip link set lo up; ip link add lan type bridge; ip address add $hub/24 dev lan; ip link set lan up
  ip route add 10.96.0.0/24 dev lan # kube-proxy rewrites these addresses, so that the hub can use Services
  echo "nameserver $hub" >resolv.conf
  mount --bind resolv.conf /etc/resolv.conf
  etcd --unsafe-no-fsync --data-dir=etcd >etcd.log 2>&1 &
  kube-apiserver --etcd-servers=http://127.0.0.1:2379 --advertise-address=$hub --service-cluster-ip-range=10.96.0.0/24 \
    --tls-cert-file=tls.pem --tls-private-key-file=tls.key --token-auth-file=tokens.csv --authorization-mode=RBAC \
    --service-account-issuer=test --service-account-key-file=ca.pem --service-account-signing-key-file=ca.key \
    --kubelet-preferred-address-types=InternalIP >apiserver.log 2>&1 &
  await kubectl get --raw /readyz
  kube-controller-manager --kubeconfig=kubeconfig --leader-elect=false --secure-port=0 --root-ca-file=ca.pem \
    --flex-volume-plugin-dir="$state/flex" --service-account-private-key-file=ca.key >controllers.log 2>&1 &
  kube-scheduler --kubeconfig=kubeconfig --leader-elect=false --secure-port=0 >scheduler.log 2>&1 &
  for n in "${machines[@]}"; do
    ip netns add "node$n"; ip link add "to$n" type veth peer name eth0 netns "node$n"; ip link set "to$n" master lan up
    ip route add "10.200.$n.0/24" via "10.199.0.1$n"
    nsenter --net="/run/netns/node$n" unshare --pid --fork --kill-child --mount-proc --uts --ipc \
      "$self" "$state" machine "$n" >"node$n.log" 2>&1 &
  done
  make_volumes | kubectl create -f -
  for n in "${machines[@]}"; do await kubectl get node "node$n"; done
  start_proxy hub
  touch ready
  wait
}

run_machine() {
  local n=$1 own=$state/node$1
  mkdir -p "$own"/{cni,log,lib}
  hostname "node$n"
  mount -t tmpfs tmpfs /run; mount --bind "$own/log" /var/log; mount --bind "$own/lib" /var/lib; mount --make-rshared /
  protect_sysctls
  ip link set lo up; ip address add "10.199.0.1$n/24" dev eth0; ip link set eth0 up; ip route add 10.96.0.0/24 dev eth0
  for m in "${machines[@]}"; do [ "$m" = "$n" ] || ip route add "10.200.$m.0/24" via "10.199.0.1$m"; done
  echo 1 >/proc/sys/net/ipv4/ip_forward # of this network namespace
  cat >"$own/cni/10.conflist" <<JSON
{"cniVersion": "0.4.0", "name": "pods", "plugins": [{"type": "ptp",
 "ipam": {"type": "host-local", "subnet": "10.200.$n.0/24", "routes": [{"dst": "0.0.0.0/0"}]}}]}
JSON
  cat >"$own/containerd.toml" <<TOML
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs", "io.containerd.snapshotter.v1.zfs"]
grpc.address = "$own/containerd.sock"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "$pause"
restrict_oom_score_adj = true
cni = {bin_dir = "/usr/lib/cni", conf_dir = "$own/cni"}
TOML
  for controller in /sys/fs/cgroup/*/; do # with a shared root, each kubelet would remove the others' pods as orphans
    for group in "$controller$cgroup" "$controller$cgroup/node$n"; do
      mkdir -p "$group"
      for file in cpuset.cpus cpuset.mems; do [ ! -e "$controller$file" ] || cat "$controller$file" >"$group/$file"; done
    done
  done
  echo $((1024 * ${#machines[@]})) >"/sys/fs/cgroup/cpu/$cgroup/cpu.shares" # or all pods together would weigh as one process
  cat >"$own/kubelet.yaml" <<YAML
# Without this line, the kubelet would read the file as JSON.
{apiVersion: kubelet.config.k8s.io/v1beta1, kind: KubeletConfiguration, containerRuntimeEndpoint: "unix://$own/containerd.sock",
 authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}, authorization: {mode: AlwaysAllow},
 cgroupDriver: cgroupfs, cgroupRoot: /$cgroup/node$n, failSwapOn: false, protectKernelDefaults: true, oomScoreAdj: 0,
 clusterDNS: [$hub], clusterDomain: cluster.local, resolvConf: "", volumePluginDir: $own/flex,
 imageGCHighThresholdPercent: 100, evictionHard: {memory.available: 100Mi}, localStorageCapacityIsolation: false}
YAML
  containerd --config "$own/containerd.toml" >"$state/node$n-containerd.log" 2>&1 &
  await ctr -a "$own/containerd.sock" version
  kubelet --config "$own/kubelet.yaml" --kubeconfig "$KUBECONFIG" --node-ip "10.199.0.1$n" --housekeeping-interval 50s \
    --node-labels "topology.kubernetes.io/zone=zone-$(((n - 1) % 3 + 1))" >"$state/node$n-kubelet.log" 2>&1 &
  await kubectl get node "node$n"
  start_proxy "node$n"
  wait
}

case $2 in
up)
  [ -d /sys/fs/cgroup/memory ] || { echo "this machine has no cgroup v1" >&2; exit 1; }
  cd "$state"
  make_credentials >/dev/null
  mkdir pause; cp "$(command -v busybox)" pause/sleep
  tar -C pause -c . | docker import -c 'ENTRYPOINT ["/sleep", "2147483647"]' -c 'USER 65535' - $pause >/dev/null
  docker save -o images.tar $pause "${@:3}"
  docker rmi $pause >/dev/null
  # The environment is empty, so that no proxy setting reaches the cluster.
  setsid env -i PATH="$PATH" unshare --pid --fork --kill-child --mount-proc --net --uts "$self" "$state" hub >hub.log 2>&1 </dev/null &
  echo $! >pid
  await test -e ready
  "$self" "$state" run kubectl wait --for=condition=Ready nodes --all --timeout=300s >/dev/null ;;
hub) run_hub ;;
machine) run_machine "$3" ;;
run)
  exec nsenter -t "$(hub_pid)" --net --mount --pid --wdns="$PWD" \
    env -i PATH="$PATH" HOME="$state" KUBECONFIG="$KUBECONFIG" LANG=C.UTF-8 "${@:3}" ;;
down)
  if pid=$(hub_pid); then kill -KILL "$pid"; await test ! -e "/proc/$pid"; fi
  find /sys/fs/cgroup/*/"$cgroup" -depth -type d -delete 2>/dev/null || true
  [ ! -e "$KUBECONFIG" ] || rm -rf --one-file-system "$state" ;;
*) exit 2 ;;
esac
