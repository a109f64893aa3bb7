package main

import (
	"io"
	"net"
	"strconv"
	"syscall"
)

// handler serves one connection, which is closed afterwards. It ignores errors, because a prober may leave at any time.
type handler func(net.Conn)

func tcpBehaviours() []behaviour {
	return []behaviour{
		{kindTCP, "accepts", plain(drain), 0},
		{kindTCP, "sends a banner", plain(send("220 ready\r\n"), drain), 0},
		{kindTCP, "closes at once", plain(), 0},
		{kindTCP, "resets at once", plain(reset), early},
		{kindTCP, "refuses", refusing, 0},
		{kindTCP, "has a full backlog", overloaded, silent | frozenAtFirst},
	}
}

func listen() (net.Listener, int) {
	listener := must(net.Listen("tcp", loopback+":0"))
	return listener, listener.Addr().(*net.TCPAddr).Port
}

// plain takes these steps with each connection.
func plain(steps ...handler) server {
	return func() int {
		listener, port := listen()
		go func() {
			for {
				conn := must(listener.Accept())
				go func() {
					defer conn.Close()
					for _, step := range steps {
						step(conn)
					}
				}()
			}
		}()
		return port
	}
}

func send(text string) handler {
	return func(conn net.Conn) { io.WriteString(conn, text) }
}

// drain waits until the prober closes the connection.
func drain(conn net.Conn) {
	io.Copy(io.Discard, conn)
}

// reset makes the close a reset.
func reset(conn net.Conn) {
	conn.(*net.TCPConn).SetLinger(0)
}

// bound returns a socket that keeps its port from other programs, and that port.
func bound() (int, int) {
	socket := must(syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0))
	check(syscall.Bind(socket, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}))
	return socket, must(syscall.Getsockname(socket)).(*syscall.SockaddrInet4).Port
}

func refusing() int {
	_, port := bound()
	return port
}

// overloaded returns a port whose backlog is full, so that the kernel drops each SYN.
func overloaded() int {
	socket, port := bound()
	check(syscall.Listen(socket, 0))
	go drain(must(net.Dial("tcp", net.JoinHostPort(loopback, strconv.Itoa(port)))))
	return port
}
