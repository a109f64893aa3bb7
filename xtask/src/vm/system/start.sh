#!/bin/sh
# The start of the script that the machine runs. The first command that fails ends the script and the machine.
exec >/dev/console 2>&1
echo "xtask-vm: Linux $(uname -r)"
trap 'echo "xtask-vm: ended with $?"; systemctl --force --force poweroff' EXIT
set -eux

# Repeats a command until it succeeds. Fails after eight minutes, before xtask kills the machine.
eventually() {
    until "$@"; do
        [ "$(cut -d. -f1 /proc/uptime)" -lt 480 ]
        sleep 1
    done
}
