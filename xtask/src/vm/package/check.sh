# shellcheck shell=sh
# Installs the package, uses the service, upgrades and removes the package. Follows system/start.sh.

serves_pod() { pods-api get pods -A | grep web-vm; }
pid() { systemctl show --property=MainPID --value pods-api; }
in_service() { nsenter --target "$(pid)" --mount -- "$@"; }
fails() { if "$@"; then return 1; fi; }

# The command of docs/guides/install-options.md.
cd /
sh -c "$(grep '^# apt install ' install.md | cut -c3-)"
systemctl is-enabled pods-api
systemctl is-active pods-api
systemd-analyze verify --recursive-errors=no /usr/lib/systemd/system/pods-api.service
# This machine has no container runtime.
echo PODS_API_CRI_SOCKET=none >>/etc/default/pods-api
systemctl restart pods-api
eventually serves_pod
# The restrictions of the unit allow io_uring, eBPF and the pins.
checks=$(pods-api doctor || true)
echo "$checks" | grep -E '^ok +transport +io_uring;'
echo "$checks" | grep -E '^ok +ebpf +attached'
test -e /sys/fs/bpf/pods-api/pods_cgroups

# The process can read which program a caller runs. It cannot regain more than the unit allows: CHOWN, SETUID, SYS_PTRACE,
# PERFMON and BPF.
capabilities=$(sed -n 's/^Cap\(.*\):\t0*/\1=/p' "/proc/$(pid)/status" | tr '\n' ' ')
[ "$capabilities" = "Inh= Prm=80000 Eff=80000 Bnd=c000080081 Amb= " ]

for directory in /run/pods-api /var/lib/pods-api; do
    in_service touch "$directory/file"
    in_service rm "$directory/file"
done
for directory in /etc /usr/bin /var/lib /var/log; do
    fails in_service touch "$directory/file"
done

bash -c '. /usr/share/bash-completion/completions/pods-api && complete -p pods-api'
for page in pods-api pods-api-serve pods-api-get; do
    zcat "/usr/share/man/man1/$page.1.gz" | grep -q '^\.SH OPTIONS'
done

# Lists the pods with one attempt, however long that takes.
list() {
    perl -MIO::Socket::UNIX -e '
        $server = IO::Socket::UNIX->new("/run/pods-api/kubernetes.sock") or die "cannot connect: $!";
        print $server "GET /api/v1/pods HTTP/1.0\r\n\r\n";
        print <$server>' | grep -q web-vm
}
stored() { systemctl show --property=NFileDescriptorStore --value pods-api; }

# An upgrade restarts the service and keeps the settings. No call fails meanwhile.
[ "$(stored)" = 3 ]
before=$(pid)
(
    set +x
    until [ -e /run/upgraded ]; do list; done
) &
client=$!
dpkg --install target/packages/*.deb
[ "$(pid)" != "$before" ]
list
touch /run/upgraded
wait "$client"
grep PODS_API_CRI_SOCKET=none /etc/default/pods-api

# After a crash, a client waits for the next process.
before=$(pid)
kill -KILL "$before"
eventually fails test -e "/proc/$before"
list
[ "$(stored)" = 3 ]

# The kubelet is installed after the service, and then `kubeadm reset` empties its directory.
serves_kubelet_path() { pods-api get pods -A --socket /var/lib/kubelet/pods-api/pods-api.sock | grep web-vm; }
mkdir /var/lib/kubelet
eventually serves_kubelet_path
rm -r /var/lib/kubelet/*
eventually serves_kubelet_path
fails in_service touch /var/lib/kubelet/file
rm -r /var/lib/kubelet

# A disabled service stays disabled.
systemctl disable --now pods-api
dpkg --install target/packages/*.deb
fails systemctl is-enabled pods-api
fails systemctl is-active pods-api

systemctl enable --now pods-api
dpkg --purge pods-api
fails systemctl is-active pods-api
[ -z "$(find / -xdev -name '*pods-api*' -not -name '*.deb')" ]
