# shellcheck shell=sh
# Installs the package, uses the service, upgrades and removes the package. Follows system/start.sh.

serves_pod() { pods-api get pods -A | grep web-vm; }
pid() { systemctl show --property=MainPID --value pods-api; }
in_service() { nsenter --target "$(pid)" --mount -- "$@"; }
fails() { if "$@"; then return 1; fi; }

# The command of the README.
cd /
sh -c "$(grep '^# apt install ' README.md | cut -c3-)"
systemctl is-enabled pods-api
systemctl is-active pods-api
systemd-analyze verify --recursive-errors=no /usr/lib/systemd/system/pods-api.service
# This machine has no container runtime.
echo PODS_API_CRI_SOCKET=none >>/etc/default/pods-api
systemctl restart pods-api
eventually serves_pod

# The process can read which program a caller runs. It cannot regain more than the unit allows: CHOWN, SYS_PTRACE, PERFMON
# and BPF.
capabilities=$(sed -n 's/^Cap\(.*\):\t0*/\1=/p' "/proc/$(pid)/status" | tr '\n' ' ')
[ "$capabilities" = "Inh= Prm=80000 Eff=80000 Bnd=c000080001 Amb= " ]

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

# An upgrade restarts the service and keeps the settings.
before=$(pid)
dpkg --install target/packages/*.deb
[ "$(pid)" != "$before" ]
eventually serves_pod
grep PODS_API_CRI_SOCKET=none /etc/default/pods-api

# A disabled service stays disabled.
systemctl disable --now pods-api
dpkg --install target/packages/*.deb
fails systemctl is-enabled pods-api
fails systemctl is-active pods-api

systemctl enable --now pods-api
dpkg --purge pods-api
fails systemctl is-active pods-api
[ -z "$(find / -xdev -name '*pods-api*' -not -name '*.deb')" ]
