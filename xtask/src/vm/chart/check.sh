# shellcheck shell=sh
# Joins a cluster, runs the manual's commands, saturates the CPUs, upgrades the chart, and reboots. Follows system/start.sh.

export DEADLINE=1300 KUBECONFIG=/etc/kubernetes/admin.conf HOME=/root

# Runs the command of these pages that starts with this text, without a pipe that shortens its output.
as_printed() { sh -ec "$(sed -z 's/\\\n//g; s/namespace: shop/namespace: default/g' README.md grpc.md bpf-map.md overview.md | sed -n "s/ | jq.*//; s/^[\$#] \($1\)/\1/p") ${2:-}"; }
cli() { crictl exec "$(crictl ps --quiet --latest --name pods-api)" pods-api "$@"; }
list_pods() { as_printed 'grpcurl.*ListPods'; }
look_up_httpd() { cli lookup --pid "$(pidof -s httpd)"; }
dump_map() { as_printed 'bpftool map dump'; }
# Prints the time, the node's iowait and its I/O pressure, in hundredths of a second.
waits() { awk -F '[ =]+' 'NR == 1 {print int($1 * 100)} /^cpu / {print $6} /^some/ {print int($NF / 1e4)}' /proc/uptime /proc/stat /proc/pressure/io; }
is_idle() {
    { waits; sleep 10; waits; } | xargs | awk '{print; exit !(100 * ($5 - $2) < $4 - $1 && 100 * ($6 - $3) < $4 - $1)}'
}
# Findings fail the test at its end, so that one run shows all of them.
note() { tee -a /var/lib/findings; }

expect_service() {
    eventually shows 'readyz check passed' readiness
    shows 'ebpf ok: attached' readiness
    shows 'transport ok: io_uring' readiness
    eventually shows '^pods_api_agent_requests_total.*default/fluentd.*here.* [1-9]' admin metrics
    for command in list_pods look_up_httpd dump_map; do eventually shows '\bweb\b' "$command"; done
}

# Reads the node as its operator would.
expect_no_trace() {
    shows cri-containerd.apparmor.d cat "/proc/$(pidof -s httpd)/attr/current"
    eventually cli doctor
    sync
    # The kubelet and containerd write to the disk now and then.
    is_idle || is_idle || is_idle || echo "the node waits for I/O" | note
    dmesg | grep -E 'apparmor="DENIED"|type=1326|WARNING:|BUG:' | note
    cat /var/log/pods/kube-system_pods-api*/*/*.log >/tmp/logs
    # In an emulator, a debug build can miss the time limits of its start. doctor has shown that none of these has lasted.
    grep -E ' (WARN|ERROR) ' /tmp/logs | grep -Ev 'no list within 1s|without the cache|API server is unreachable' | note
}

server() { for pid in $(pidof pods-api); do ! grep -qzx serve "/proc/$pid/cmdline" || echo "/proc/$pid"; done; }
# Makes calls, and prints whether doctor advises a higher CPU request.
advice() {
    for _ in 1 2 3 4 5 6 7 8 9 10; do "$program" get pods --all-namespaces >/dev/null; done
    "$program" doctor | grep resources.requests.cpu || echo 'no advice'
}
expect_saturation() {
    program=$(server)/root/usr/local/bin/pods-api
    grep -lE 'se.slice +: +100000$' "$(server)"/task/*/sched | sed 's/sched$/comm/' | xargs cat >/tmp/sliced
    for thread in pods-io-0 http store runtime; do grep "$thread" /tmp/sliced || echo "$thread has no short slice" | note; done
    eventually shows 'no advice' advice
    kubectl run busy --image localhost/busybox:1 --override-type strategic \
        --overrides '{"spec": {"containers": [{"name": "busy", "resources": {"requests": {"cpu": "1600m"}}}]}}' \
        --command -- /bin/sh -c 'for _ in 1 2 3 4 5 6 7 8; do while :; do :; done & done; wait'
    eventually shows 'clients wait longer' advice
    kubectl delete pod busy --now
}

# Lets a new pod exceed its memory limit, and succeeds if containerd reports the reason `OOMKilled`.
runtime_reports_oom_kill() {
    kubectl delete pod hungry --ignore-not-found
    kubectl run hungry --image localhost/busybox:1 --restart Never --override-type strategic \
        --overrides '{"spec": {"containers": [{"name": "hungry", "resources": {"limits": {"memory": "32Mi"}}}]}}' \
        --command -- /bin/sh -c 'sleep 10; dd if=/dev/zero of=/dev/null bs=100M count=1'
    kubectl wait --for 'jsonpath={.status.phase}=Failed' --timeout 180s pod/hungry
    crictl inspect "$(crictl ps --all --quiet --latest --name hungry)" | grep '"reason"' | tee /dev/console | grep -q OOMKilled
}

for module in /modules/*; do busybox xzcat "$module" >/tmp/module.ko && busybox insmod /tmp/module.ko; done
mount /dev/vda /var/lib
busybox ip link set eth0 up
busybox ip address add 192.0.2.2/24 dev eth0
busybox ip route add default via 192.0.2.1
mkdir -p /etc/kubernetes/manifests
echo 'nameserver 127.0.0.1' >/var/lib/kubelet/resolv.conf
systemctl start dbus
start containerd containerd
eventually shows Server: ctr version
start kubelet kubelet --config /etc/kubernetes/kubelet.yaml --kubeconfig /etc/kubernetes/kubelet.conf \
    --cgroup-driver systemd --cgroup-root / --hostname-override node-2 --node-ip 192.0.2.2 --housekeeping-interval 60s

if [ -e /var/lib/has-rebooted ]; then
    expect_service
    shows 'web .*Running +1' cli get pods
    expect_no_trace
    cat /var/lib/findings
    [ ! -s /var/lib/findings ]
    exit
fi

for image in /images/*.tar; do ctr --namespace k8s.io images import --local "$image"; done
eventually kubectl wait --for condition=Ready node/node-2
kubectl run web --image localhost/busybox:1 --command -- /bin/httpd -f
kubectl create clusterrole fluentd --verb list,watch --resource pods
kubectl create clusterrolebinding fluentd --clusterrole fluentd --serviceaccount default:fluentd
# The node has no kube-proxy, so a host alias would lead nowhere.
sed 's/watcher/fluentd/; s/namespace: agents/namespace: default/; s/test:1/busybox:1/
    s|{labels:|{annotations: {pods-api/host-alias: "false"}, labels:|' watcher.yaml | kubectl create --filename -
as_printed 'helm install'
as_printed 'kubectl rollout status --namespace'
as_printed 'helm upgrade'
as_printed 'kubectl rollout status --namespace'
as_printed 'kubectl patch.*"node"'
expect_service
expect_saturation

# systemd can remove the container's cgroup before containerd has read the OOM kill from it. The reason then stays `Error`.
eventually runtime_reports_oom_kill
eventually shows 'events_read_total.kind="oom_killed". [1-9]' admin metrics
eventually shows 'hungry .*OOMKilled' cli get pods
expect_no_trace

ctr --namespace k8s.io images tag "$(ctr --namespace k8s.io images list --quiet | grep /pods-api:)" localhost/pods-api:next
helm upgrade pods-api deploy/helm/pods-api --namespace kube-system --reuse-values --set image.tag=next,minReadySeconds=0
as_printed 'kubectl rollout status --namespace'
expect_service
expect_no_trace

touch /var/lib/has-rebooted
sync
trap - EXIT
echo "xtask-vm: ended with 0"
systemctl reboot
