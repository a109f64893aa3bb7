package podsapi

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// A streamCall is a call of a stream that cannot resume, and so begins with all objects each time.
type streamCall struct {
	method   string
	request  []byte
	selector Selector
	// The objects, for messages.
	what string
	// The error at a server that lacks the method.
	unimplemented error
	// Ends the pause between two calls. It can be nil.
	retry <-chan struct{}
}

// repeat makes one call after the other, with a backoff, until ctx ends. read follows a call to its end, and failed gets
// the reason of that end.
func (s streamCall) repeat(ctx context.Context, sockets *sockets, read func(grpc.ClientStream) error, failed func(error)) {
	var retries retryPause
	for {
		socket, start := sockets.choose(), time.Now()
		err := s.call(ctx, socket, read)
		if ctx.Err() != nil {
			return
		}
		if status.Code(err) == codes.Unimplemented {
			err = s.unimplemented
		}
		failed(fmt.Errorf("watching %s at %s: %w", s.what, socket, err))
		select {
		case <-time.After(retries.after(start, err)):
		case <-s.retry:
		case <-ctx.Done():
		}
	}
}

// call follows one call on a new connection to its end.
func (s streamCall) call(ctx context.Context, socket string, read func(grpc.ClientStream) error) error {
	ctx, err := withMetadata(metadata.AppendToOutgoingContext(ctx, "x-pods-api-slow", "coalesce"), "", s.selector)
	if err != nil {
		return err
	}
	connection, err := newWatchConnection(socket, grpc.WithReadBufferSize(smallReadBufferBytes))
	if err != nil {
		return err
	}
	defer connection.Close()
	stream, err := connection.openStream(ctx, s.method, s.request)
	if err != nil {
		return connection.explain(err)
	}
	return read(stream)
}
