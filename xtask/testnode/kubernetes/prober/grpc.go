package main

import (
	"encoding/binary"
	"strings"

	"golang.org/x/net/http2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
)

// service is the name that each probe asks for.
const service = "shop"

func grpcBehaviours() []behaviour {
	const servingMessage = "\x08\x01"
	head := headers(":status", "200", "content-type", "application/grpc")
	message := data(prefixed(servingMessage))
	statusOK := lastHeaders("grpc-status", "0")
	withHead := func(pairs ...string) server { return h2c(headers(pairs...), message, statusOK) }
	withBody := func(body string) server { return h2c(head, data(body), statusOK) }
	return []behaviour{
		{kindGRPC, "is serving", healthServer(false, serving), 0},
		{kindGRPC, "is not serving", healthServer(false, notServing), 0},
		{kindGRPC, "lacks the service", healthServer(false, withoutService), 0},
		{kindGRPC, "has no health checks", healthServer(false, func(*grpc.Server) {}), 0},
		{kindGRPC, "refuses", refusing, redialed},
		{kindGRPC, "closes at once", plain(), redialed | frozenAtFirst},
		{kindGRPC, "speaks HTTP/1.1", plain(send(ok), drain), redialed | frozenAtFirst},
		{kindGRPC, "has TLS", healthServer(true, serving), redialed | frozenAtFirst},
		{kindGRPC, "is a web server", goServer(false, 200), 0},
		{kindGRPC, "is silent", plain(drain), silent},
		{kindGRPC, "is silent before the trailers", h2c(head, message), silent},
		{kindGRPC, "resets the stream", h2c(head, resetStream(http2.ErrCodeInternal)), frozenAtFirst},
		{kindGRPC, "resets the stream after the answer", h2c(head, message, statusOK, resetStream(http2.ErrCodeNo)), 0},
		{kindGRPC, "refuses every other stream", h2c(alternate(resetStream(http2.ErrCodeRefusedStream), head, message, statusOK)), frozen},
		{kindGRPC, "error after the message", h2c(head, message, lastHeaders("grpc-status", "14")), 0},
		{kindGRPC, "no trailers", h2c(head, message, endStream), 0},
		{kindGRPC, "status among the headers", h2c(headers(":status", "200", "content-type", "application/grpc", "grpc-status", "0"), message, endStream), 0},
		{kindGRPC, "no content type", withHead(":status", "200"), 0},
		{kindGRPC, "content type with a subtype", withHead(":status", "200", "content-type", "application/grpc+proto"), 0},
		{kindGRPC, "content type of gRPC-Web", withHead(":status", "200", "content-type", "application/grpc-web"), 0},
		{kindGRPC, "HTTP status 500", withHead(":status", "500", "content-type", "application/grpc"), 0},
		{kindGRPC, "no message", h2c(head, statusOK), 0},
		{kindGRPC, "empty message", withBody(prefixed("")), 0},
		{kindGRPC, "two messages", withBody(strings.Repeat(prefixed(servingMessage), 2)), 0},
		{kindGRPC, "message shorter than its prefix says", withBody("\x00\x00\x00\x00\x09" + servingMessage), 0},
		{kindGRPC, "invalid message", withBody(prefixed("\x08")), frozenAtFirst},
		{kindGRPC, "unknown field", withBody(prefixed(servingMessage + "\x10\x01")), 0},
		{kindGRPC, "message of 12 KiB", withBody(prefixed(servingMessage + strings.Repeat("\x10\x01", 6<<10))), frozen},
		{kindGRPC, "flag of compression", withBody("\x01" + prefixed(servingMessage)[1:]), frozen},
		{kindGRPCTLS, "is serving", healthServer(true, serving), 0},
		{kindGRPCTLS, "is not serving", healthServer(true, notServing), 0},
		{kindGRPCTLS, "has no TLS", healthServer(false, serving), redialed | frozenAtFirst},
		{kindGRPCTLS, "has no ALPN", inTLS(nil, settings, frames(head, message, statusOK)), redialed | frozenAtFirst},
		{kindGRPCTLS, "prefers HTTP/1.1", inTLS(protocols("http/1.1", "h2"), settings, frames(head, message, statusOK)), 0},
	}
}

// healthServer is the server of grpc-go, with the services that register adds.
func healthServer(hasTLS bool, register func(*grpc.Server)) server {
	return func() int {
		var options []grpc.ServerOption
		if hasTLS {
			options = append(options, grpc.Creds(credentials.NewServerTLSFromCert(&certificate)))
		}
		server := grpc.NewServer(options...)
		register(server)
		listener, port := listen()
		go server.Serve(listener)
		return port
	}
}

var (
	serving        = healthOf(service, healthpb.HealthCheckResponse_SERVING)
	notServing     = healthOf(service, healthpb.HealthCheckResponse_NOT_SERVING)
	withoutService = healthOf("other", healthpb.HealthCheckResponse_SERVING)
)

func healthOf(name string, status healthpb.HealthCheckResponse_ServingStatus) func(*grpc.Server) {
	return func(server *grpc.Server) {
		checks := health.NewServer()
		checks.SetServingStatus(name, status)
		healthpb.RegisterHealthServer(server, checks)
	}
}

// prefixed returns a Length-Prefixed-Message.
func prefixed(message string) string {
	return string(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(message)))) + message
}
