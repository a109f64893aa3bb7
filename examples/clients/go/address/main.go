// Prints the pod that has an address now.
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
	name, err := owner(pods, ip)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(name)
}

func owner(pods *podsapi.Cache, ip netip.Addr) (string, error) {
	pod, err := pods.OwnerOfIP(ip)
	if err != nil {
		return "", err
	}
	return pod.Namespace + "/" + pod.Name, nil
}
