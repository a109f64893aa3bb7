package main

import (
	"bytes"
	"crypto/tls"
	"io"
	"log"
	"net"
	"net/http"
	"strings"
	"sync/atomic"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

// stream is the server's side of a request in HTTP/2.
type stream struct {
	*http2.Framer
	conn net.Conn
	id   uint32
}

// frame sends a part of an answer.
type frame func(stream)

func http2Behaviours() []behaviour {
	status200 := []string{":status", "200"}
	with := func(name, value string) server { return h2c(lastHeaders(":status", "200", name, value)) }
	return []behaviour{
		{kindH2C, "200", goServer(false, 200), 0},
		{kindH2C, "500", goServer(false, 500), 0},
		{kindHTTPS, "200 in HTTP/2", goServer(true, 200), 0},
		{kindHTTPS, "500 in HTTP/2", goServer(true, 500), 0},
		{kindHTTPS, "resets the stream", inTLS(protocols("h2"), settings, frames(resetStream(http2.ErrCodeInternal))), frozenAtFirst},
		{kindHTTPS, "header connection in HTTP/2", inTLS(protocols("h2"), settings, frames(lastHeaders(":status", "200", "connection", "close"))), frozen},
		{kindH2C, "speaks HTTP/1.1", plain(send(ok), drain), frozenAtFirst},
		{kindH2C, "closes at once", plain(), frozenAtFirst},
		{kindH2C, "closes after the request", h2c(hangUp), frozenAtFirst},
		{kindH2C, "is silent", h2c(), silent},
		{kindH2C, "sends no SETTINGS", plain(frames(lastHeaders(status200...))), frozenAtFirst},
		{kindH2C, "103 before 200", h2c(headers(":status", "103"), lastHeaders(status200...)), 0},
		{kindH2C, "trailers", h2c(headers(status200...), data("ok"), lastHeaders("a", "b")), 0},
		{kindH2C, "long body without an end", h2c(headers(status200...), data(strings.Repeat("a", 12<<10))), 0},
		{kindH2C, "resets the stream", h2c(resetStream(http2.ErrCodeInternal)), frozenAtFirst},
		{kindH2C, "resets the stream after the answer", h2c(lastHeaders(status200...), resetStream(http2.ErrCodeNo)), 0},
		{kindH2C, "resets the stream within the body", h2c(headers(status200...), resetStream(http2.ErrCodeInternal)), frozen},
		{kindH2C, "refuses every other stream", h2c(alternate(resetStream(http2.ErrCodeRefusedStream), lastHeaders(status200...))), frozen},
		{kindH2C, "GOAWAY before the answer", h2c(goAway(1, http2.ErrCodeNo), lastHeaders(status200...)), 0},
		{kindH2C, "GOAWAY with an error", h2c(goAway(0, http2.ErrCodeInternal)), frozenAtFirst},
		{kindH2C, "no status", h2c(lastHeaders("a", "b")), frozen},
		{kindH2C, "name in upper case", with("Server", "a"), frozenAtFirst},
		{kindH2C, "header connection", with("connection", "close"), frozen},
		{kindH2C, "header transfer-encoding", with("transfer-encoding", "chunked"), frozen},
		{kindH2C, "invalid length", with("content-length", "none"), frozen},
		{kindH2C, "Latin-1 in a value", with("a", "\xe4"), 0},
	}
}

// goServer is Go's own server, with HTTP/1.1 and HTTP/2.
func goServer(hasTLS bool, status int) server {
	return func() int {
		listener, port := listen()
		server := &http.Server{
			Handler:   http.HandlerFunc(func(writer http.ResponseWriter, _ *http.Request) { writer.WriteHeader(status) }),
			Protocols: new(http.Protocols),
			TLSConfig: &tls.Config{Certificates: []tls.Certificate{certificate}},
			ErrorLog:  log.New(io.Discard, "", 0),
		}
		server.Protocols.SetHTTP1(true)
		server.Protocols.SetHTTP2(true)
		server.Protocols.SetUnencryptedHTTP2(true)
		if hasTLS {
			go server.ServeTLS(listener, "", "")
		} else {
			go server.Serve(listener)
		}
		return port
	}
}

// h2c answers each request with these frames, without TLS.
func h2c(answer ...frame) server {
	return plain(settings, frames(answer...))
}

func settings(conn net.Conn) {
	http2.NewFramer(conn, conn).WriteSettings()
}

// frames answers each request of a connection, as soon as the request is complete.
func frames(answer ...frame) handler {
	return func(conn net.Conn) {
		io.CopyN(io.Discard, conn, int64(len(http2.ClientPreface)))
		framer := http2.NewFramer(conn, conn)
		for {
			received, err := framer.ReadFrame()
			if err != nil {
				return
			}
			if last, canEnd := received.(interface{ StreamEnded() bool }); canEnd && last.StreamEnded() {
				for _, send := range answer {
					send(stream{framer, conn, received.Header().StreamID})
				}
			}
		}
	}
}

// headers sends pairs of a name and a value.
func headers(pairs ...string) frame {
	return func(s stream) { s.writeFields(pairs, false) }
}

// lastHeaders also ends the stream.
func lastHeaders(pairs ...string) frame {
	return func(s stream) { s.writeFields(pairs, true) }
}

func (s stream) writeFields(pairs []string, isLast bool) {
	var block bytes.Buffer
	encoder := hpack.NewEncoder(&block)
	for index := 0; index < len(pairs); index += 2 {
		encoder.WriteField(hpack.HeaderField{Name: pairs[index], Value: pairs[index+1], Sensitive: true})
	}
	s.WriteHeaders(http2.HeadersFrameParam{StreamID: s.id, BlockFragment: block.Bytes(), EndHeaders: true, EndStream: isLast})
}

func data(text string) frame {
	return func(s stream) { s.WriteData(s.id, false, []byte(text)) }
}

func endStream(s stream) {
	s.WriteData(s.id, true, nil)
}

func resetStream(code http2.ErrCode) frame {
	return func(s stream) { s.WriteRSTStream(s.id, code) }
}

func goAway(lastStream uint32, code http2.ErrCode) frame {
	return func(s stream) { s.WriteGoAway(lastStream, code, nil) }
}

func hangUp(s stream) {
	s.conn.Close()
}

// alternate sends second for the second, the fourth and each further even request to a port, and else first.
func alternate(first frame, second ...frame) frame {
	var requests [1 << 16]atomic.Int32
	return func(s stream) {
		port := s.conn.LocalAddr().(*net.TCPAddr).Port
		if requests[port].Add(1)%2 == 1 {
			first(s)
			return
		}
		for _, send := range second {
			send(s)
		}
	}
}
