// Command load generates load for NATS JetStream and for RocketMQ's gRPC protocol.
// Its options and its JSON report are a subset of those of `trireme bench`.
package main

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	// How long the last sends may take after the end of a run.
	responseTimeout = 10 * time.Second
	// A body starts with the time of its send.
	stampBytes = 8
)

var (
	protocol    = flag.String("protocol", "nats", "nats or grpc")
	addr        = flag.String("addr", "", "the server, as host:port")
	topic       = flag.String("topic", "Speed", "the topic or stream")
	connections = flag.Int("connections", 1, "number of connections")
	inFlight    = flag.Int("in-flight", 1, "sends in flight per connection")
	size        = flag.Int("size", 1024, "body size in bytes")
	warmup      = flag.Float64("warmup", 0, "seconds before measuring")
	duration    = flag.Float64("duration", 1, "seconds to measure")
	rate        = flag.Float64("rate", 0, "sends per second; unlimited by default")
	readers     = flag.Int("readers", 0, "number of consumer connections")
	backlog     = flag.Int("backlog", 1000, "with readers, the most messages that are sent but not yet consumed")
	_           = flag.Int("groups", 1, "ignored: there is one consumer group")
	_           = flag.String("ack", "pop", "ignored: each message is acknowledged")
	create      = flag.Bool("create-stream", false, "only create the NATS stream, and print its leader's name")
)

// A sender sends one message and waits for its acknowledgment. It is safe for concurrent use.
type sender func(ctx context.Context, body []byte) error

// A consumer receives and acknowledges messages until it fails or ctx ends. It calls done once the server has confirmed an
// acknowledgment.
type consumer func(ctx context.Context, done func(body []byte)) error

func main() {
	flag.Parse()
	run := benchmark
	if *create {
		run = createStream
	}
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func benchmark() error {
	protocols := map[string]struct {
		connect   func() (sender, error)
		subscribe func(context.Context) (consumer, error)
	}{"nats": {connectNATS, subscribeNATS}, "grpc": {connectGRPC, subscribeGRPC}}
	chosen, ok := protocols[*protocol]
	if !ok {
		return fmt.Errorf("unknown protocol %q", *protocol)
	}
	var senders []sender
	for range *connections {
		send, err := chosen.connect()
		if err != nil {
			return err
		}
		senders = append(senders, slices.Repeat([]sender{send}, *inFlight)...)
	}
	var consumers []consumer
	for range *readers {
		consume, err := chosen.subscribe(context.Background())
		if err != nil {
			return err
		}
		consumers = append(consumers, consume)
	}
	report, err := measure(senders, consumers)
	if err != nil {
		return err
	}
	return json.NewEncoder(os.Stdout).Encode(report)
}

// measure runs each sender and consumer in a loop, and reports what completes after the warm-up. The first failure ends
// the run.
func measure(senders []sender, consumers []consumer) (map[string]any, error) {
	start := time.Now()
	from := start.Add(time.Duration(*warmup * float64(time.Second)))
	end := from.Add(time.Duration(*duration * float64(time.Second)))
	sends, reads := &latencies{from: from, end: end}, &latencies{from: from, end: end}
	ctx, cancel := context.WithDeadline(context.Background(), end.Add(responseTimeout))
	defer cancel()
	group, ctx := errgroup.WithContext(ctx)
	running, stop := context.WithDeadline(ctx, end)
	defer stop()
	// As in `trireme bench`, the sends in flight come on top of the backlog.
	unconsumed := make(chan struct{}, *backlog+len(senders))
	var scheduled atomic.Int64
	for _, send := range senders {
		group.Go(func() error {
			body := make([]byte, max(*size, stampBytes))
			rand.Read(body)
			for running.Err() == nil {
				if *rate > 0 {
					time.Sleep(time.Until(start.Add(time.Duration(float64(scheduled.Add(1)) / *rate * float64(time.Second)))))
				}
				if len(consumers) > 0 {
					select {
					case unconsumed <- struct{}{}:
					case <-running.Done():
						return nil
					}
				}
				sent := time.Now()
				binary.BigEndian.PutUint64(body, uint64(sent.UnixNano()))
				if err := send(ctx, body); err != nil {
					return fmt.Errorf("a send failed: %w", err)
				}
				sends.record(sent)
			}
			return nil
		})
	}
	for _, consume := range consumers {
		group.Go(func() error {
			err := consume(running, func(body []byte) {
				reads.record(time.Unix(0, int64(binary.BigEndian.Uint64(body))))
				select {
				case <-unconsumed:
				default:
				}
			})
			if time.Now().Before(end) {
				return fmt.Errorf("a consumer failed: %w", err)
			}
			return nil
		})
	}
	err := group.Wait()
	return map[string]any{"sends": sends.summary(), "reads": reads.summary()}, err
}
