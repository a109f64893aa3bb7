# Runs a Kubernetes node without an API server: containerd and the kubelet run a static pod, and pods-api serves it with
# its default flags. The exit code is 0 if pods-api finds the pod and its process.

# runc calls pivot_root, which fails on the kernel's initial file system. So mount the same files again over it, and run
# this script again from there.
if [ "$1" != again ]; then
    mount --rbind / /mnt
    cd /mnt
    mount --move . /
    exec chroot . /bin/sh /main again
fi

# systemd would mount these.
mkdir -p /dev/pts /dev/shm
mount -t devpts devpts /dev/pts
mount -t tmpfs shm /dev/shm
mount -t tmpfs run /run
mount -t bpf bpf /sys/fs/bpf
mount -t tracefs tracefs /sys/kernel/tracing
mount --make-rshared /
for module in $MODULES; do insmod "/lib/modules/$module.ko"; done

# xtask kills the machine after ten minutes, and its logs are lost. So this script gives up earlier.
uptime_seconds() { cut -d. -f1 /proc/uptime; }

# Repeats a command until a line of its output matches, and prints that line. Fails if the background program that was
# started last ends, or after eight minutes.
expect() {
    pattern=$1
    shift
    until "$@" >/tmp/output 2>&1; grep -E -- "$pattern" /tmp/output; do
        if ! kill -0 $! 2>/dev/null || [ "$(uptime_seconds)" -gt 480 ]; then
            echo "FAILED: no line of \`$*\` matches $pattern:"
            cat /tmp/output
            for log in /var/log/*.log; do
                echo "--- the end of $log"
                tail -n 50 "$log"
            done
            exit 1
        fi
        sleep 1
    done
}

containerd >/var/log/containerd.log 2>&1 &
expect Server: ctr version
ctr --namespace k8s.io images import /image.tar
kubelet --config /etc/kubernetes/kubelet.yaml >/var/log/kubelet.log 2>&1 &
expect ok wget -q -O - http://127.0.0.1:10248/healthz

# Wait until pods-api is ready. Before, its client may connect to the kubelet's own Pods API.
readiness() { wget -q -O - 'http://127.0.0.1:9477/readyz?verbose'; }
pods-api serve >/var/log/pods-api.log 2>&1 &
expect 'readyz check passed' readiness
expect '^.\+.ebpf ok: attached' readiness
expect '^.\+.transport ok: io_uring; workers: ' readiness
expect 'web-vm .*Running' pods-api get pods -A
expect web-vm pods-api lookup --pid "$(pidof tail)"
echo "pods-api serves the node's pod after $(uptime_seconds) s"
