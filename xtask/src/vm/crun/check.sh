# shellcheck shell=sh
# Runs a static pod with the kubelet, containerd and crun, and pods-api beside them. Follows system/start.sh.

busybox insmod /overlay.ko
systemctl start dbus
start containerd containerd
eventually shows Server: ctr version
ctr --namespace k8s.io images import /image.tar
start kubelet kubelet --config /etc/kubernetes/kubelet.yaml
# containerd cannot turn its events off, so the server ignores them.
start pods-api --setenv PODS_API_RUNTIME_EVENTS=off pods-api serve
eventually shows 'readyz check passed' readiness
eventually shows 'web-vm .*Running' pods-api get pods -A
eventually shows 'watching 1 containers' readiness
shows 'events: none' readiness

process=$(busybox pidof tail)
cgroup=$(cut -d: -f3 "/proc/$process/cgroup")
shows '^/kubepods.slice/.*/cri-containerd-[0-9a-f]+.scope/container$' echo "$cgroup"
shows web-vm pods-api lookup --pid "$process"
# An eBPF program looks up this ID, as in docs/reference/bpf-map.md.
key="\"key\": $(stat -c %i "/sys/fs/cgroup$cgroup"),"
shows "$key" bpftool map dump pinned /sys/fs/bpf/pods-api/pods_cgroups
for name in pods_fork pods_peer; do shows "name $name " bpftool prog list; done
for name in pods_ended pods_firsts; do shows "name $name " bpftool map list; done

# While containerd is stopped, only the kernel knows the exit code.
systemctl kill --kill-whom main --signal STOP containerd
kill "$process"
eventually shows '"exitCode": 42' pods-api get pods -A -o json
systemctl kill --kill-whom main --signal CONT containerd
# An emulated runtime can need more than the five seconds that the server waits for it.
eventually shows 'kernel_exits_total.answer="(confirmed|still_running)". 1' admin metrics
eventually shows 'web-vm .*Running +1' pods-api get pods -A
shows '"exitCode": 42' pods-api get pods -A -o json
