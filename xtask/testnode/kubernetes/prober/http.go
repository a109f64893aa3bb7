package main

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
)

const (
	okLine      = "HTTP/1.1 200 OK\r\n"
	okBody      = "Content-Length: 2\r\n\r\nok"
	ok          = okLine + okBody
	unavailable = "HTTP/1.1 503 Service Unavailable\r\n\r\n"
	chunked     = okLine + "Transfer-Encoding: chunked\r\n\r\n"
)

func httpBehaviours() []behaviour {
	withHeader := func(lines string) server { return answer(okLine + lines + "\r\n" + okBody) }
	withStatus := func(line string) server { return answer(line + "\r\n" + okBody) }
	okPort := strconv.Itoa(answer(ok)())
	closedPort := strconv.Itoa(refusing())
	return []behaviour{
		{kindHTTP, "200", answer(ok), 0},
		{kindHTTP, "204, and stays open", plain(reply("HTTP/1.1 204 No Content\r\n\r\n"), drain), 0},
		{kindHTTP, "304 with a length", answer("HTTP/1.1 304 Not Modified\r\nContent-Length: 9\r\n\r\n"), 0},
		{kindHTTP, "399", withStatus("HTTP/1.1 399 Odd"), 0},
		{kindHTTP, "401", withStatus("HTTP/1.1 401 Unauthorized"), frozenAtFirst},
		{kindHTTP, "403", withStatus("HTTP/1.1 403 Forbidden"), frozenAtFirst},
		{kindHTTP, "404", withStatus("HTTP/1.1 404 Not Found"), 0},
		{kindHTTP, "503", answer(unavailable), 0},
		{kindHTTP, "099", withStatus("HTTP/1.1 099 Odd"), 0},
		{kindHTTP, "101", withStatus("HTTP/1.1 101 Switching Protocols"), 0},
		{kindHTTP, "100 and 103 before 200", answer("HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Hints\r\n\r\n" + ok), 0},

		{kindHTTP, "refuses", refusing, 0},
		{kindHTTP, "has a full backlog", overloaded, silent | frozenAtFirst},
		{kindHTTP, "is silent", plain(drain), silent},
		{kindHTTP, "is silent within the headers", plain(reply(okLine), drain), silent},
		{kindHTTP, "is silent within the body", plain(reply(okLine+"\r\n"), drain), silent | frozen},
		{kindHTTP, "closes at once", plain(), frozenAtFirst},
		{kindHTTP, "resets at once", plain(reset), frozenAtFirst},
		{kindHTTP, "closes after the request", answer(""), frozenAtFirst},
		{kindHTTP, "resets after the request", plain(reply(""), reset), frozenAtFirst},
		{kindHTTP, "closes within the headers", answer(okLine + "Server: a"), frozenAtFirst},
		{kindHTTP, "closes before the empty line", answer(okLine), frozenAtFirst},
		{kindHTTP, "closes within the body", answer(okLine + "Content-Length: 9\r\n\r\ncut"), frozen},
		{kindHTTP, "resets after the answer", plain(reply(ok), reset), 0},

		{kindHTTP, "answers early", plain(send(ok), drain), early},
		{kindHTTP, "answers early, and closes", plain(send(ok)), early},
		{kindHTTP, "answers early, and resets", plain(send(ok), reset), early},
		{kindHTTP, "answers 503 early", plain(send("HTTP/1.1 503 Service Unavailable\r\n" + okBody)), 0},
		{kindHTTP, "sends an SSH banner", plain(send("SSH-2.0-OpenSSH\r\n"), drain), frozenAtFirst},

		{kindHTTP, "HTTP/1.0 without a length", answer("HTTP/1.0 200 OK\r\n\r\nok"), 0},
		{kindHTTP, "HTTP/1.2", withStatus("HTTP/1.2 200 OK"), 0},
		{kindHTTP, "HTTP/2.0 as text", withStatus("HTTP/2.0 200 OK"), 0},
		{kindHTTP, "HTTP/2 as text", withStatus("HTTP/2 200 OK"), frozenAtFirst},
		{kindHTTP, "version in lower case", withStatus("http/1.1 200 OK"), frozenAtFirst},
		{kindHTTP, "no reason", withStatus("HTTP/1.1 200"), 0},
		{kindHTTP, "control character in the reason", withStatus("HTTP/1.1 200 \x01\xff"), 0},
		{kindHTTP, "two spaces before the status", withStatus("HTTP/1.1  200 OK"), 0},
		{kindHTTP, "status with four digits", withStatus("HTTP/1.1 2000 OK"), frozenAtFirst},
		{kindHTTP, "empty line before the status", answer("\r\n" + ok), frozenAtFirst},
		{kindHTTP, "only a body", answer("ok\n"), frozenAtFirst},
		{kindHTTP, "lines that end in LF", answer("HTTP/1.1 200 OK\nServer: a\n\nok"), 0},
		{kindHTTP, "body without an empty line", answer(okLine + "ok\r\n"), frozenAtFirst},

		{kindHTTP, "folded header", withHeader("A: b\r\n\tc"), 0},
		{kindHTTP, "folded first header", withHeader(" A: b"), frozenAtFirst},
		{kindHTTP, "space before a colon", answer(okLine + "Content-Length : 9\r\n\r\nok"), 0},
		{kindHTTP, "space in a name", withHeader("Served By: a"), 0},
		{kindHTTP, "bracket in a name", withHeader("A[0]: b"), frozenAtFirst},
		{kindHTTP, "empty name", withHeader(": b"), frozenAtFirst},
		{kindHTTP, "header without a colon", withHeader("Healthy"), frozenAtFirst},
		{kindHTTP, "Latin-1 in a value", withHeader("A: \xe4"), 0},
		{kindHTTP, "NUL in a value", withHeader("A: \x00"), frozenAtFirst},
		{kindHTTP, "1,000 headers", withHeader(strings.Repeat("A: b\r\n", 999) + "A: b"), 0},
		{kindHTTP, "header of 64 KiB", withHeader("A: " + strings.Repeat("b", 64<<10)), 0},
		{kindHTTP, "header of 128 KiB", withHeader("A: " + strings.Repeat("b", 128<<10)), frozen},
		{kindHTTP, "the same length twice", withHeader("Content-Length: 2"), 0},
		{kindHTTP, "two lengths", withHeader("Content-Length: 3"), frozenAtFirst},
		{kindHTTP, "list of lengths", answer(okLine + "Content-Length: 2, 2\r\n\r\nok"), frozenAtFirst},
		{kindHTTP, "length with a sign", answer(okLine + "Content-Length: +2\r\n\r\nok"), frozenAtFirst},
		{kindHTTP, "empty length", answer(okLine + "Content-Length:\r\n\r\n"), frozenAtFirst},
		{kindHTTP, "more bytes than the length", answer(ok + "\r\n"), 0},
		{kindHTTP, "encoding identity", withHeader("Transfer-Encoding: identity"), frozenAtFirst},
		{kindHTTP, "encodings gzip and chunked", withHeader("Transfer-Encoding: gzip, chunked"), frozenAtFirst},
		{kindHTTP, "encoding in HTTP/1.0", answer("HTTP/1.0 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nok"), 0},
		{kindHTTP, "length among the trailers", withHeader("Transfer-Encoding: chunked\r\nTrailer: Content-Length"), frozenAtFirst},

		{kindHTTP, "chunks with a trailer", plain(reply(chunked+"2;a=b\r\nok\r\n0\r\nA: b\r\n\r\n"), drain), 0},
		{kindHTTP, "chunks and a length", answer(okLine + "Content-Length: 99\r\nTransfer-Encoding: Chunked\r\n\r\n0\r\n\r\n"), 0},
		{kindHTTP, "invalid chunk", answer(chunked + "ok\r\n"), frozen},
		{kindHTTP, "no last chunk", answer(chunked + "2\r\nok\r\n"), frozen},
		{kindHTTP, "endless chunks", plain(reply(chunked), repeat("2\r\nok\r\n")), 0},
		{kindHTTP, "endless body", plain(reply(okLine+"\r\n"), repeat("ok")), 0},

		{kindHTTP, "redirect to 200", redirect("/200"), 0},
		{kindHTTP, "redirect to 500", redirect("../500"), 0},
		{kindHTTP, "redirect to itself", redirect("/ready"), 0},
		{kindHTTP, "redirect without a location", redirect(""), 0},
		{kindHTTP, "redirect to another host", redirect("http://localhost:" + closedPort), 0},
		{kindHTTP, "redirect to mailto", redirect("mailto:500"), 0},
		{kindHTTP, "redirect to FTP", redirect("ftp://" + loopback + ":" + okPort), frozenAtFirst},
		{kindHTTP, "redirect with an invalid escape", redirect("/200%"), frozenAtFirst},
		{kindHTTP, "redirect with an invalid port", redirect("http://localhost:" + okPort + "a"), frozenAtFirst},
		{kindHTTP, "redirect to a closed port", redirect("//" + loopback + ":" + closedPort), 0},
		{kindHTTP, "redirect to HTTPS", redirect(fmt.Sprintf("https://%s:%d", loopback, goServer(true, 200)())), 0},
	}
}

// answer reads a request, sends the text, and closes the connection.
func answer(text string) server {
	return plain(reply(text))
}

// reply reads a request, and sends the text.
func reply(text string) handler {
	return func(conn net.Conn) {
		http.ReadRequest(bufio.NewReader(conn))
		io.WriteString(conn, text)
	}
}

func repeat(text string) handler {
	return func(conn net.Conn) {
		for {
			if _, err := io.WriteString(conn, strings.Repeat(text, 100)); err != nil {
				return
			}
		}
	}
}

// redirect answers a path such as /500 with that status, and redirects all others.
func redirect(location string) server {
	return plain(func(conn net.Conn) {
		request, err := http.ReadRequest(bufio.NewReader(conn))
		if err != nil {
			return
		}
		status, err := strconv.Atoi(strings.TrimPrefix(request.URL.Path, "/"))
		if err != nil {
			status = http.StatusFound
		}
		fmt.Fprintf(conn, "HTTP/1.1 %d Status\r\nLocation: %s\r\n%s", status, location, okBody)
	})
}
