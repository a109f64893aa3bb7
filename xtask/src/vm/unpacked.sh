# shellcheck shell=sh
# Serves a static pod with each transport that the kernel has, and looks up a process that has ended in its cgroup.
set -eux
mkdir -p /run /var/lib

for transport in auto epoll; do
    pods-api serve --ebpf require --cri-socket none --transport "$transport" &
    server=$!
    until wget -q -O - 'http://127.0.0.1:9477/readyz?verbose'; do
        kill -0 "$server"
        sleep 1
    done
    uid=$(pods-api get pods -A -o json | sed -n 's/.*"uid": "\(.*\)".*/\1/p')
    cgroup=/sys/fs/cgroup/kubepods/pod$uid/$transport
    mkdir -p "$cgroup"
    until pods-api lookup --cgroup-id "$(stat -c %i "$cgroup")"; do sleep 1; done
    process=$(sh -c 'echo $$ >"$0/cgroup.procs" && echo $$' "$cgroup")
    pods-api lookup --pid "$process" | grep web-vm
    kill "$server"
    wait "$server"
done
