# shellcheck shell=sh disable=SC3040,SC3045 # The shell of busybox has `pipefail` and `ulimit -n`.
# Makes the host's files the root directory, and passes the script's arguments to `env` there. xtask sets them and
# CHECKOUT.
set -e
echo /bin/modprobe >/proc/sys/kernel/modprobe
modprobe -a virtio_blk virtiofs overlay
mkswap /dev/vdb
swapon /dev/vdb

mkdir -p /host /disk /merged /root
mount -t virtiofs -o ro host /host
mount -t ext4 /dev/vda /disk
mkdir /disk/upper /disk/work /disk/lib
mkdir -m 1777 /disk/tmp
mount -t overlay -o lowerdir=/host,upperdir=/disk/upper,workdir=/disk/work overlay /merged
mount --bind /merged /root
# The containers of a test node cannot have their layers on an overlay.
mount --bind /disk/lib /root/var/lib
mount --bind /disk/tmp /root/tmp
mkdir -p "/root$CHECKOUT"
mount --bind "/merged$CHECKOUT" "/root$CHECKOUT"

# systemd would do this.
mkdir /dev/pts /dev/shm
ln -s /proc/self/fd /dev/fd
ln -s fd/0 /dev/stdin
ln -s fd/1 /dev/stdout
ln -s fd/2 /dev/stderr
mount -t devpts devpts /dev/pts
mount -t tmpfs shm /dev/shm
mount -t tmpfs -o mode=755 run /root/run
mount -t bpf bpf /sys/fs/bpf
mount -t tracefs tracefs /sys/kernel/tracing
mount -o remount,nsdelegate,memory_recursiveprot /sys/fs/cgroup
echo '+cpu +memory +pids' >/sys/fs/cgroup/cgroup.subtree_control
mkdir -p /sys/fs/cgroup/user.slice/session.scope
echo '+memory +pids' >/sys/fs/cgroup/user.slice/cgroup.subtree_control
echo $$ >/sys/fs/cgroup/user.slice/session.scope/cgroup.procs
ulimit -n 524288
for directory in /proc /sys /dev; do mount --rbind $directory /root$directory; done

# runc calls pivot_root, which needs a root directory that is mounted over the kernel's initial one.
cd /root
mount --move . /
chroot . mount --make-rshared /
# With a terminal, programs would print colours and progress bars.
set -o pipefail
chroot . /usr/bin/env -i --chdir="$CHECKOUT" "$@" </dev/null 2>&1 | cat >/dev/ttyS1
