#!/bin/sh
# The first process of the machine. Starts systemd.
#
# systemd cannot create mount namespaces for its services on the kernel's initial file system. So mount the same files
# again over it, and start systemd from there.
mount -t proc proc /proc
mount --rbind / /mnt
cd /mnt || exit
mount --move . /
exec chroot . /lib/systemd/systemd
