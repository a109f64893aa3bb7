#!/bin/sh
# The start of the script that the machine runs. The first command that fails ends the script and the machine.
exec >/dev/console 2>&1
echo "xtask-vm: Linux $(uname -r)"
trap 'echo "xtask-vm: ended with $?"; systemctl --force --force poweroff' EXIT
set -eux

# Repeats a command until it succeeds. Fails at the uptime DEADLINE, before xtask kills the machine.
eventually() {
    until "$@"; do
        [ "$(cut -d. -f1 /proc/uptime)" -lt "${DEADLINE:-480}" ]
        sleep 1
    done
}

start() {
    unit=$1
    shift
    systemd-run --unit "$unit" --property StandardError=file:"/var/log/$unit.log" --property Delegate=yes "$@"
}
# Prints the line of a command's output that matches. After a failure, shows the logs.
shows() {
    pattern=$1
    shift
    "$@" >/tmp/output 2>&1 || true
    grep -E -- "$pattern" /tmp/output && return
    [ "$(cut -d. -f1 /proc/uptime)" -lt $((${DEADLINE:-480} - 10)) ] || tail -n 30 /tmp/output /var/log/*.log
    return 1
}
admin() { busybox wget -q -O - "http://127.0.0.1:9477/$1"; }
readiness() { admin 'readyz?verbose'; }
