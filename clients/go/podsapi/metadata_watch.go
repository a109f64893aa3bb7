package podsapi

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"k8s.io/apimachinery/pkg/types"
)

// The values of podsapi.v1.MetadataEvent.Type.
const (
	objectUpdated = iota + 1
	objectRemoved
	kindStatus
	objectsSynced
	podsHaveNamespace
	podsForgotten
)

// The values of podsapi.v1.KindStatus.State that the cache tells from the others.
const sentCurrent, sentForbidden = 1, 4

const objectsStale = "the namespaces or the Node in the cache are stale"

var errNoMetadata = status.Error(codes.Unimplemented,
	"the server is the kubelet or an older pods-api, and has no namespaces and no Node; install pods-api 0.12.0 or later")

// A metadataEvent is a decoded podsapi.v1.MetadataEvent.
type metadataEvent struct {
	eventType, kind int
	object          *Object
	pods            []types.UID
	// The status of the kind.
	state      objectState
	problem    error
	clusterUID types.UID
}

// An objectReader applies the events of one call.
type objectReader struct {
	// The objects of each kind, until its first status.
	initial map[int]map[string]*Object
}

// followObjects makes one call after the other until ctx ends, if the options ask for a kind.
func (c *Cache) followObjects(ctx context.Context, sockets *sockets, options Options, selector Selector, logger *slog.Logger) {
	call := streamCall{
		method: "/podsapi.v1.Metadata/Watch", selector: selector, what: "the namespaces and the Node",
		unimplemented: errNoMetadata, retry: c.store.objects.retry,
	}
	if options.Namespaces {
		call.request = append(call.request, integerField(1, kindNamespace)...)
	}
	if options.Node {
		call.request = append(call.request, integerField(1, kindNode)...)
	}
	if call.request != nil {
		call.request = append(call.request, integerField(2, 1)...)
		read := func(stream grpc.ClientStream) error { return c.readObjects(stream, logger) }
		call.repeat(ctx, sockets, read, func(err error) {
			logStale(logger, objectsStale, c.MetadataStale(), err)
			c.update(func(s *store) { s.objects.fail(err) })
		})
	}
	<-ctx.Done()
	c.update(func(s *store) {
		s.objects.setStates(stateEnded, fmt.Errorf("the cache has ended: %w", ctx.Err()))
		s.objects.firstAnswer.set(nil, false)
	})
}

// readObjects follows one call to its end.
func (c *Cache) readObjects(stream grpc.ClientStream, logger *slog.Logger) error {
	var shared sharedParts
	var reader objectReader
	for {
		var message []byte
		if err := stream.RecvMsg(&message); err != nil {
			return err
		}
		event, err := decodeMetadataEvent(message)
		if err != nil {
			return err
		}
		shared.inKeys(event.object.Labels)
		shared.inKeys(event.object.Annotations)
		if event.problem != nil {
			logger.Warn(objectsStale, "error", event.problem)
		}
		c.update(func(s *store) { reader.apply(s, event) })
	}
}

func (r *objectReader) apply(s *store, event metadataEvent) {
	if r.initial == nil {
		r.initial = map[int]map[string]*Object{kindNamespace: {}, kindNode: {}}
		// This call tells again which pods the server has.
		for pod := range s.objects.ofPods {
			s.serverHasForgotten(pod)
		}
	}

	listed, isInitial := r.initial[event.kind]
	switch {
	case event.eventType == objectsSynced:
		s.objects.firstAnswer.set(nil, false)
	case event.kind != kindNamespace && event.kind != kindNode:
	case event.eventType == objectUpdated && isInitial:
		listed[event.object.Name] = event.object
	case event.eventType == objectRemoved && isInitial:
		delete(listed, event.object.Name)
	case event.eventType == objectUpdated:
		s.objects.put(event.kind, event.object)
	case event.eventType == objectRemoved:
		s.objects.remove(event.kind, event.object.Name)
	case event.eventType == podsHaveNamespace && event.object.Name == "":
		s.tell(event.pods, nil)
	case event.eventType == podsHaveNamespace:
		named := s.objects.atServer(event.object.Name)
		if isInitial {
			named = listed[event.object.Name]
		}
		// If this call has sent the namespace by its name, that has its state.
		if named != nil && named.UID == event.object.UID {
			s.tell(event.pods, named)
		} else {
			s.tell(event.pods, event.object)
		}
	case event.eventType == podsForgotten:
		for _, pod := range event.pods {
			s.serverHasForgotten(pod)
		}
	case event.eventType == kindStatus:
		if isInitial {
			s.objects.replace(event.kind, listed)
			delete(r.initial, event.kind)
		}
		if event.kind == kindNamespace {
			s.objects.setClusterUID(event.clusterUID)
		}
		s.objects.setState(event.kind, event.state, event.problem)
	}
}

func (c *Cache) firstAnswer() health {
	c.mutex.RLock()
	defer c.mutex.RUnlock()
	return c.store.objects.firstAnswer
}

func decodeMetadataEvent(message []byte) (event metadataEvent, err error) {
	var object, kindState []byte
	var pods, labels, annotations [][]byte
	var state int
	var reason string
	o := &Object{Labels: map[string]string{}, Annotations: map[string]string{}}
	if err := (fields{1: &event.eventType, 2: &event.kind, 3: &object, 4: &kindState, 5: &pods}).decode(message); err != nil {
		return event, err
	}
	if err := (fields{1: &o.Name, 2: (*string)(&o.UID), 3: &labels, 4: &annotations}).decode(object); err != nil {
		return event, err
	}
	if err := (fields{1: &state, 2: &reason, 3: (*string)(&event.clusterUID)}).decode(kindState); err != nil {
		return event, err
	}
	event.object = o
	for _, pod := range pods {
		event.pods = append(event.pods, types.UID(pod))
	}
	switch {
	case event.eventType != kindStatus:
	case state == sentCurrent:
		event.state = stateCurrent
	case state == sentForbidden:
		event.state, event.problem = stateForbidden, errors.New(reason)
	default:
		event.state, event.problem = stateStale, errors.New(reason)
	}
	return event, errors.Join(decodeMap(labels, o.Labels), decodeMap(annotations, o.Annotations))
}

func decodeMap(entries [][]byte, into map[string]string) error {
	var key, value string
	entryFields := fields{1: &key, 2: &value}
	for _, entry := range entries {
		key, value = "", ""
		if err := entryFields.decode(entry); err != nil {
			return err
		}
		into[key] = value
	}
	return nil
}
