// A pod's server for one kind of probe: http, https, hanging, tcp or grpc. It listens on port 8080, and is healthy while the file
// in its second argument exists.
package main

import (
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
)

func main() {
	switch kind := os.Args[1]; kind {
	case "tcp":
		for {
			waitUntil(true)
			listener := listen()
			go http.Serve(listener, nil)
			waitUntil(false)
			listener.Close()
		}
	case "grpc":
		server, statuses := grpc.NewServer(), health.NewServer()
		grpc_health_v1.RegisterHealthServer(server, statuses)
		go server.Serve(listen())
		for {
			statuses.SetServingStatus("shop", grpc_health_v1.HealthCheckResponse_NOT_SERVING)
			waitUntil(true)
			statuses.SetServingStatus("shop", grpc_health_v1.HealthCheckResponse_SERVING)
			waitUntil(false)
		}
	default:
		http.Handle("/old", http.RedirectHandler("/ready", http.StatusFound))
		http.HandleFunc("shop.example/ready", func(response http.ResponseWriter, _ *http.Request) {
			if kind == "hanging" {
				waitUntil(true)
			} else if !isHealthy() {
				response.WriteHeader(http.StatusServiceUnavailable)
			}
		})
		server := httptest.NewUnstartedServer(http.DefaultServeMux)
		server.Listener, server.EnableHTTP2 = listen(), true
		if kind == "https" {
			server.StartTLS()
		} else {
			server.Start()
		}
		select {}
	}
}

func listen() net.Listener {
	listener, err := net.Listen("tcp", ":8080")
	if err != nil {
		log.Fatal(err)
	}
	return listener
}

func isHealthy() bool {
	_, err := os.Stat(os.Args[2])
	return err == nil
}

func waitUntil(healthy bool) {
	for isHealthy() != healthy {
		time.Sleep(100 * time.Millisecond)
	}
}
