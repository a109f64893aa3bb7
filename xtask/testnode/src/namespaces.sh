# Creates the network and the mounts of the node, and then keeps its namespaces alive.
#
# usage: namespaces.sh ROOT NODE_ADDRESS SERVICE_ADDRESS DIRECTORY...

set -e
root=$1 node_address=$2 service_address=$3
shift 3

# The kubelet shares mounts with containers.
mount --make-rshared /
for directory; do
    mount --bind "$root$directory" "$directory"
done
# The kernel removes the eBPF programs that are pinned there together with this mount. A container has none.
[ $$ = 1 ] || mount -t bpf bpf /sys/fs/bpf

# The addresses are on a bridge, because not every kernel has dummy devices.
ip link set lo up
ip link add node0 type bridge
ip address add "$node_address/32" dev node0
ip address add "$service_address/32" dev node0
ip link set node0 up
# The first process of a container must wait for orphans.
sleep infinity &
wait
