// Prints the pod of an address.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"net/netip"
	"time"

	"pods-api/clients/go/podsapi"
)

func main() {
	flag.Parse()
	ip, err := netip.ParseAddr(flag.Arg(0))
	if err != nil {
		log.Fatal("the argument must be an IP address")
	}
	pods := podsapi.StartCache(context.Background(), podsapi.Options{})
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	if err := pods.WaitForSync(ctx); err != nil {
		log.Fatal(err)
	}
	if err := pods.CheckIndex(podsapi.IndexIP); err != nil {
		log.Fatal(err)
	}
	fmt.Println(owner(pods, ip))
}

func owner(pods *podsapi.Cache, ip netip.Addr) string {
	if found, ok := pods.ByIP(ip); ok && !found.AddressReleased {
		return found.Pod.Namespace + "/" + found.Pod.Name
	}
	return "no pod"
}
