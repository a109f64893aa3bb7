package main

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"math/big"
	"net"
)

// The alerts of RFC 8446, section 6.
const (
	handshakeFailure = 40
	internalError    = 80
	unrecognizedName = 112
)

var (
	serialNumber = []byte("serial number")
	// It has no name and has expired, which the kubelet ignores.
	certificate = newCertificate(elliptic.P256())
)

func tlsBehaviours() []behaviour {
	version := func(version uint16) func(*tls.Config) {
		return func(config *tls.Config) {
			config.MinVersion = version
			config.MaxVersion = version
		}
	}
	onlyCBC := func(config *tls.Config) {
		config.MaxVersion = tls.VersionTLS12
		config.CipherSuites = []uint16{tls.TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA}
	}
	onlyP521 := func(config *tls.Config) { config.CurvePreferences = []tls.CurveID{tls.CurveP521} }
	clientAuth := func(version uint16, kind tls.ClientAuthType) func(*tls.Config) {
		return func(config *tls.Config) {
			config.MaxVersion = version
			config.ClientAuth = kind
		}
	}
	using := func(certificate tls.Certificate) func(*tls.Config) {
		return func(config *tls.Config) { config.Certificates = []tls.Certificate{certificate} }
	}
	return []behaviour{
		{kindHTTPS, "200", inTLS(nil, reply(ok)), 0},
		{kindHTTPS, "503", inTLS(nil, reply(unavailable)), 0},
		{kindHTTPS, "TLS 1.2", inTLS(version(tls.VersionTLS12), reply(ok)), 0},
		{kindHTTPS, "TLS 1.0", inTLS(version(tls.VersionTLS10), reply(ok)), frozenAtFirst},
		{kindHTTPS, "answers early", inTLS(nil, send(ok), drain), early},
		{kindHTTPS, "200 without close_notify", inTLS(nil, reply(okLine+"\r\nok"), cut), 0},
		{kindHTTPS, "503 without close_notify", inTLS(nil, reply(unavailable), cut), 0},
		{kindHTTPS, "closes after the request", inTLS(nil, reply("")), frozenAtFirst},
		{kindHTTPS, "closes at once", plain(), frozenAtFirst},
		{kindHTTPS, "resets at once", plain(reset), frozenAtFirst},
		{kindHTTPS, "is silent in the handshake", plain(drain), silent},
		{kindHTTPS, "is silent after the handshake", inTLS(nil, drain), silent},
		{kindHTTPS, "has no TLS", plain(send(ok), drain), frozenAtFirst},
		{kindHTTP, "has TLS", goServer(true, 200), 0},
		{kindHTTPS, "alert internal_error", alert(internalError), frozenAtFirst},
		{kindHTTPS, "alert unrecognized_name", alert(unrecognizedName), frozenAtFirst},
		{kindHTTPS, "alert handshake_failure", alert(handshakeFailure), frozen},
		{kindHTTPS, "only CBC ciphers", inTLS(onlyCBC, reply(ok)), frozen},
		{kindHTTPS, "only the curve P-521", inTLS(onlyP521, reply(ok)), frozen},
		{kindHTTPS, "key on P-521", inTLS(using(newCertificate(elliptic.P521())), reply(ok)), 0},
		{kindHTTPS, "negative serial number", inTLS(using(withNegativeSerialNumber()), reply(ok)), frozenAtFirst},
		{kindHTTPS, "asks for a certificate", inTLS(clientAuth(tls.VersionTLS13, tls.RequestClientCert), reply(ok)), 0},
		{kindHTTPS, "requires a certificate", inTLS(clientAuth(tls.VersionTLS13, tls.RequireAnyClientCert), reply(ok)), frozenAtFirst},
		{kindHTTPS, "requires a certificate in TLS 1.2", inTLS(clientAuth(tls.VersionTLS12, tls.RequireAnyClientCert), reply(ok)), frozen},
		{kindHTTPS, "has another protocol in ALPN", inTLS(protocols("imap"), reply(ok)), frozenAtFirst},
		{kindHTTPS, "chooses h2, and speaks HTTP/1.1", inTLS(protocols("h2"), send(ok), drain), frozenAtFirst},
	}
}

// inTLS takes these steps with each connection, in TLS. configure can be nil.
func inTLS(configure func(*tls.Config), steps ...handler) server {
	config := &tls.Config{Certificates: []tls.Certificate{certificate}}
	if configure != nil {
		configure(config)
	}
	return plain(func(conn net.Conn) {
		encrypted := tls.Server(conn, config)
		defer encrypted.Close()
		for _, step := range steps {
			step(encrypted)
		}
	})
}

func protocols(names ...string) func(*tls.Config) {
	return func(config *tls.Config) { config.NextProtos = names }
}

// cut closes a connection without close_notify.
func cut(conn net.Conn) {
	conn.(*tls.Conn).NetConn().Close()
}

// alert answers the ClientHello with a fatal alert.
func alert(description byte) server {
	return plain(send("\x15\x03\x03\x00\x02\x02"+string([]byte{description})), drain)
}

func newCertificate(curve elliptic.Curve) tls.Certificate {
	key := must(ecdsa.GenerateKey(curve, rand.Reader))
	template := &x509.Certificate{SerialNumber: new(big.Int).SetBytes(serialNumber)}
	der := must(x509.CreateCertificate(rand.Reader, template, template, key.Public(), key))
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}
}

// withNegativeSerialNumber edits a certificate, because Go creates no such one. No prober checks the signature.
func withNegativeSerialNumber() tls.Certificate {
	edited := newCertificate(elliptic.P256())
	der := edited.Certificate[0]
	der[bytes.Index(der, serialNumber)] |= 0x80
	return edited
}
