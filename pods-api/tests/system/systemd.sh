#!/bin/sh
# Runs a command as the service pods-api of a real systemd, with the settings for restarts from UNIT. This systemd sees
# only its own cgroup, its own /run and its own processes. All of them end with this script.
#
# usage: systemd.sh DIRECTORY CGROUP UNIT COMMAND...

set -e
export XDG_CONFIG_HOME="$1" XDG_RUNTIME_DIR="$1/run"
cgroup=$2 unit=$3
shift 3
mkdir -p "$XDG_RUNTIME_DIR" "$XDG_CONFIG_HOME/systemd/user"
cat >"$XDG_CONFIG_HOME/systemd/user/pods-api.service" <<END
[Unit]
DefaultDependencies=no
[Service]
ExecStart=$*
StandardError=append:$(readlink /proc/$$/fd/2)
$(grep -E '^(Type|FileDescriptorStore|Restart)' "$unit")
END
echo $$ >"$cgroup/cgroup.procs"
# As the first process, systemd would boot a whole system. So a shell stays.
exec unshare --cgroup --mount --pid --fork --kill-child --mount-proc sh -ec '
    mount -t tmpfs tmpfs /run
    mkdir -p /run/systemd/system
    # The kernel refuses to mount cgroup v2 directly on itself.
    mount -t tmpfs tmpfs /sys/fs/cgroup
    mount -t cgroup2 cgroup2 /sys/fs/cgroup
    /lib/systemd/systemd --user --unit=pods-api.service --log-target=null
    exit'
