# shellcheck shell=sh
# Runs a command as the first process of a container that is a node. It has its own cgroup, PID and mount namespaces, and a
# read-only /sys. The machine's other files stay.
#
# usage: container.sh start|join CGROUP COMMAND...
#
# `join` only moves the command into the cgroups of the container's own processes.

set -e
step=$1 root=$2
shift 2
hierarchies=$(awk '$3 ~ /^cgroup/ && $2 ~ "^/sys/fs/cgroup" {print $2, $3, $4}' /proc/self/mounts)

join() {
    echo "$hierarchies" | while read -r mount type _; do
        mkdir -p "$mount$1"
        if [ "$type" = cgroup ] && [ -e "$mount/cpuset.cpus" ] && ! grep -q . "$mount$1/cpuset.cpus"; then
            cp "$mount/cpuset.cpus" "$mount/cpuset.mems" "$mount$1"
        fi
        echo $$ >"$mount$1/cgroup.procs"
    done
}

case $step in
start)
    join "$root"
    exec unshare --cgroup sh "$0" join "$root" unshare --pid --fork --mount-proc sh "$0" mount / "$@"
    ;;
join)
    join "$root/init.scope"
    ;;
mount)
    umount --recursive --lazy /sys
    mount -t sysfs -o ro sysfs /sys
    mount -t tmpfs tmpfs /sys/fs/cgroup
    echo "$hierarchies" | while read -r mount type options; do
        mkdir -p "$mount"
        mount -t "$type" -o "$options" cgroup "$mount"
        mkdir "$mount/kubelet"
    done
    if [ -e /sys/fs/cgroup/cgroup.controllers ]; then
        sed 's/[a-z_]\+/+&/g' /sys/fs/cgroup/cgroup.controllers >/sys/fs/cgroup/cgroup.subtree_control
    fi
    ;;
esac
exec "$@"
