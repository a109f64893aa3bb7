package podsapi

import (
	"context"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/status"
)

// Calls are no longer paced when they have fallen this far behind the server's rate.
const pacingSlack = 100 * time.Millisecond

// A pacer spaces the calls of a client after the server's rate limit has rejected one. Otherwise, all goroutines would try
// again at the same moment, and all but one would be rejected again.
type pacer struct {
	// Holds a value while a goroutine waits for the next turn. The others wait in order to put theirs in.
	line chan struct{}
	// Guards the other fields, for all callers.
	mutex sync.Mutex
	next  time.Time
	// The longest delay that the server has asked for, which is about the time between two calls that it allows.
	interval time.Duration
}

// do makes a call at its turn, and repeats it while the rate limit rejects it and the deadline of ctx allows that.
func (p *pacer) do(ctx context.Context, call func() error) error {
	for {
		if err := p.waitForTurn(ctx); err != nil {
			return status.FromContextError(err).Err()
		}
		err := call()
		delay, isLimited := retryDelay(err)
		if !isLimited {
			return err
		}
		p.slowDown(delay)
		if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) <= delay {
			return err
		}
	}
}

func (p *pacer) waitForTurn(ctx context.Context) error {
	select {
	case p.line <- struct{}{}:
		defer func() { <-p.line }()
	case <-ctx.Done():
		return ctx.Err()
	}
	for wait := p.takeTurn(); wait > 0 && ctx.Err() == nil; wait = p.takeTurn() {
		sleep(ctx, wait)
	}
	return ctx.Err()
}

// takeTurn takes the next turn if it has come. Otherwise, it returns the time until then.
func (p *pacer) takeTurn() time.Duration {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	wait := time.Until(p.next)
	if wait < -pacingSlack {
		p.interval = 0
	} else if wait <= 0 {
		p.next = p.next.Add(p.interval)
	}
	return wait
}

func (p *pacer) slowDown(delay time.Duration) {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	p.next, p.interval = time.Now().Add(delay), max(p.interval, delay)
}

// retryDelay returns the delay in the google.rpc.RetryInfo of an error, if it has one.
func retryDelay(err error) (time.Duration, bool) {
	for _, detail := range status.Convert(err).Proto().GetDetails() {
		var encoded []byte
		var seconds, nanos int
		if strings.HasSuffix(detail.TypeUrl, "/google.rpc.RetryInfo") && (fields{1: &encoded}).decode(detail.Value) == nil &&
			(fields{1: &seconds, 2: &nanos}).decode(encoded) == nil {
			return time.Duration(seconds)*time.Second + time.Duration(nanos), true
		}
	}
	return 0, false
}
