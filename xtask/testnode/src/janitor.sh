# Removes the test node when its owner drops it or ends.
#
# Standard input is a pipe, whose other end only the owner has open. So the pipe is closed even if the owner is killed.
# Standard output is the lock file. The lock is held until this script ends, so no other node takes its place before.
#
# usage: janitor.sh STATE CGROUP2 NODE_CGROUP PODS_CGROUP MOUNT_POINTS MOUNT_POINTS_LOCK

state=$1 cgroup2=$2 node=$3 pods=$4 mount_points=$5 mount_points_lock=$6
trap '' HUP INT TERM PIPE
cat >/dev/null

# Processes can start others while they are killed, so repeat this until there are none.
for _ in $(seq 600); do
    # find fails if one of the two cgroups is missing.
    pids=$(find "$cgroup2/$node" "$cgroup2/$pods" -name cgroup.procs -exec cat {} + 2>/dev/null)
    [ -n "$pids" ] || break
    kill -KILL $pids 2>/dev/null
    sleep 0.05
done

# The kernel removes the namespaces with their last process, and so all mounts and network devices. After that, the
# cgroups can stay busy for a moment.
cgroups() {
    for hierarchy in /sys/fs/cgroup /sys/fs/cgroup/*; do
        find "$hierarchy/$node" "$hierarchy/$pods" -depth -type d "$@" 2>/dev/null
    done
}
for _ in $(seq 100); do
    cgroups -exec rmdir {} +
    [ -n "$(cgroups)" ] || break
    sleep 0.05
done
cgroups -exec echo "cannot remove" {} ';' >&2

rm -rf --one-file-system "$state" >&2

# The removal of a mount point would also remove the mounts that other nodes have there. So the last node removes those
# that were created on the machine, the deepest first.
exec 3>>"$mount_points_lock"
flock 3
for other in "${state%/*}"/pods-api-testnode*/; do
    [ ! -d "$other" ] || exit 0
done
[ ! -f "$mount_points" ] || sort -r "$mount_points" | while read -r directory; do
    rmdir "$directory" 2>/dev/null
done
rm -f "$mount_points"
