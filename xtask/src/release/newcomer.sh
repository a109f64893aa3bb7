# shellcheck shell=sh
# Usage: ROOT TOOLCHAIN COMMAND...
#
# Runs a command as the user `nobody` in the clone at ROOT/home/pods-api, with ROOT as the root directory. Needs a mount
# namespace of its own.
set -eu
root=$1 toolchain=$2
shift 2
mount --bind "$root" "$root"
cd "$root"
mkdir -p opt/rust
mount --bind -o ro "$toolchain" opt/rust
for directory in dev proc sys; do
    mount --rbind "/$directory" "$directory"
done
# The kernel forbids user namespaces after a chroot, unless the new root is that of the mount namespace.
mount --move . /
exec chroot --userspec=nobody:nogroup . env --chdir=/home/pods-api HOME=/home PATH=/opt/rust/bin:/usr/bin:/bin "$@"
