// Command tracer prints each program that a pod of this node executes, with its workload, pod and container.
package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log"
	"os/signal"
	"syscall"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/link"
	"github.com/cilium/ebpf/ringbuf"
	"pods-api/clients/go/podsapi"
)

// An event has the cgroup ID, and then the name of the program.
const cgroupBytes, nameBytes, eventBytes = 8, 16, 8 + 16
const ringBytes, columns = 1 << 20, "%-24s %-32s %-12s "

func main() {
	if err := run(context.Background()); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context) error {
	// The cache adds the fields that the library needs, such as those of Workload.
	containers := podsapi.StartContainerCache(ctx, podsapi.Options{Fields: []string{"metadata.name"}})
	start, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if err := containers.WaitForSync(start); err != nil {
		return err
	}

	ring, err := ebpf.NewMap(&ebpf.MapSpec{Name: "exec_events", Type: ebpf.RingBuf, MaxEntries: ringBytes})
	if err != nil {
		return fmt.Errorf("creating the ring buffer, which needs the capability BPF: %w", err)
	}
	defer ring.Close()
	events, err := ringbuf.NewReader(ring)
	if err != nil {
		return err
	}
	defer events.Close()
	attachment, err := attach(ring)
	if err != nil {
		return fmt.Errorf("attaching the program, which needs the capability PERFMON: %w", err)
	}
	defer attachment.Close()

	fmt.Printf(columns+"%s\n", "WORKLOAD", "POD", "CONTAINER", "PROGRAM")
	queue := podsapi.NewEventQueue(ctx, containers, show)
	defer queue.Drain(ctx)
	// After a signal, the loop reads the rest of the ring buffer. The cache keeps running, to name the last events.
	stopped, stop := signal.NotifyContext(ctx, syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(stopped, func() {
		attachment.Close()
		events.Flush()
	})
	var event ringbuf.Record
	for {
		if err := events.ReadInto(&event); errors.Is(err, ringbuf.ErrFlushed) {
			return nil
		} else if err != nil {
			return err
		}
		program, _, _ := bytes.Cut(event.RawSample[cgroupBytes:], []byte{0})
		queue.Push(binary.NativeEndian.Uint64(event.RawSample), string(program))
	}
}

// show quotes the name of the program, because a pod can choose it.
func show(program string, found podsapi.ContainerMatch, origin podsapi.Origin) {
	if origin == podsapi.OriginPod {
		kind, workload := podsapi.Workload(found.Pod)
		fmt.Printf(columns+"%q\n", kind+"/"+workload, found.Pod.Namespace+"/"+found.Pod.Name, nameOf(found.Container), program)
	} else if origin == podsapi.OriginUnknown {
		fmt.Printf(columns+"%q\n", "?", "?", "?", program)
	}
}

func nameOf(container *podsapi.Container) string {
	switch {
	case container == nil:
		return "-"
	case container.Sandbox:
		return "(sandbox)"
	}
	return cmp.Or(container.Name, fmt.Sprintf("%.12s", container.ID))
}

// attach sends an event to the ring buffer for each exec. The program is so short that it needs no C compiler, and a raw
// tracepoint needs no mount of tracefs.
func attach(ring *ebpf.Map) (link.Link, error) {
	program, err := ebpf.NewProgram(&ebpf.ProgramSpec{
		Name: "trace_exec", Type: ebpf.RawTracepoint, License: "Apache-2.0",
		Instructions: asm.Instructions{
			// event.cgroup = bpf_get_current_cgroup_id()
			asm.FnGetCurrentCgroupId.Call(),
			asm.StoreMem(asm.RFP, -eventBytes, asm.R0, asm.DWord),
			// bpf_get_current_comm(event.name, sizeof event.name)
			asm.Mov.Reg(asm.R1, asm.RFP),
			asm.Add.Imm(asm.R1, -nameBytes),
			asm.Mov.Imm(asm.R2, nameBytes),
			asm.FnGetCurrentComm.Call(),
			// bpf_ringbuf_output(&ring, &event, sizeof event, 0)
			asm.LoadMapPtr(asm.R1, ring.FD()),
			asm.Mov.Reg(asm.R2, asm.RFP),
			asm.Add.Imm(asm.R2, -eventBytes),
			asm.Mov.Imm(asm.R3, eventBytes),
			asm.Mov.Imm(asm.R4, 0),
			asm.FnRingbufOutput.Call(),
			asm.Mov.Imm(asm.R0, 0),
			asm.Return(),
		},
	})
	if err != nil {
		return nil, err
	}
	defer program.Close()
	return link.AttachRawTracepoint(link.RawTracepointOptions{Name: "sched_process_exec", Program: program})
}
