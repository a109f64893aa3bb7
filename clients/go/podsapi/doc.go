// Package podsapi gives an agent the pods of its Kubernetes node.
//
// A [Cache] keeps the pods in memory, finds them by UID, name, container ID, address and the path of a log, and reports
// their changes. On request, it also has their namespaces, the Node and the cluster's UID.
//
//	pods := podsapi.StartCache(ctx, podsapi.Options{})
//	if err := pods.WaitForSync(ctx); err != nil {
//		return err
//	}
//	if found, ok := pods.ByContainerID(id); ok {
//		fmt.Println(found.Pod.Name, found.ContainerName)
//	}
//
// To decide who a caller is by its address, use [Cache.OwnerOfIP], which fails while the cache is stale.
//
// A [Client] asks the server what only the server knows, such as the pod of a process. [Watch] has every event, for an
// agent that must not skip a state. [NewFakeCache] returns a cache that a unit test fills and changes.
//
// # At the kubelet
//
// On a node without pods-api, a cache uses the kubelet's own Pods API. The kubelet ignores [Options.Fields]. Its watch
// misses some changes, such as new labels, so the cache reads all pods again at least every 30 seconds. The calls of a
// client fail with [ErrUnsupported], and namespaces and the Node are not known.
//
// Selectors work, because the library applies them itself. Labels and deletions can be 30 seconds late. A kubelet that
// restarts while the API server is unreachable can list only static pods. The cache then keeps its other pods, and is
// stale until the kubelet lists a pod of the API server again.
//
// # Errors
//
// Errors of the server have a gRPC code, which [google.golang.org/grpc/status.Code] returns. A refusal is an error that
// lasts until somebody changes the agent or the server: an invalid mask or selector, a denial by the access rules, or a
// missing permission for the socket.
package podsapi
