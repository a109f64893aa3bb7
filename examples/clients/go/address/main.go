// Prints the pod of an address.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"net/netip"

	"pods-api/clients/go/podsapi"
)

func main() {
	flag.Parse()
	ip, err := netip.ParseAddr(flag.Arg(0))
	if err != nil {
		log.Fatal("the argument must be an IP address")
	}
	ctx := context.Background()
	pods := podsapi.StartCache(ctx, podsapi.Options{})
	if err := pods.WaitForSync(ctx); err != nil {
		log.Fatal(err)
	}
	if found, ok := pods.ByIP(ip); ok {
		fmt.Printf("%s/%s\n", found.Pod.Namespace, found.Pod.Name)
	}
}
