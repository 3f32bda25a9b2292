// Command load generates closed-loop load for NATS JetStream and for RocketMQ's gRPC protocol.
// Its options and its JSON report are a subset of those of `trireme bench`.
package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
)

// How long the last sends may take after the end of a run.
const responseTimeout = 10 * time.Second

var (
	protocol    = flag.String("protocol", "nats", "nats or grpc")
	addr        = flag.String("addr", "", "the server, as host:port")
	topic       = flag.String("topic", "Speed", "the topic or stream")
	connections = flag.Int("connections", 1, "number of connections")
	inFlight    = flag.Int("in-flight", 1, "sends in flight per connection")
	size        = flag.Int("size", 1024, "body size in bytes")
	warmup      = flag.Float64("warmup", 0, "seconds before measuring")
	duration    = flag.Float64("duration", 1, "seconds to measure")
	create      = flag.Bool("create-stream", false, "only create the NATS stream, and print its leader's name")
)

// A sender sends one message and waits for its acknowledgment. It is safe for concurrent use.
type sender func(ctx context.Context, body []byte) error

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
	connect, ok := map[string]func() (sender, error){"nats": connectNATS, "grpc": connectGRPC}[*protocol]
	if !ok {
		return fmt.Errorf("unknown protocol %q", *protocol)
	}
	var senders []sender
	for range *connections {
		send, err := connect()
		if err != nil {
			return err
		}
		senders = append(senders, slices.Repeat([]sender{send}, *inFlight)...)
	}
	latencies, err := measure(senders)
	if err != nil {
		return err
	}
	return report(latencies)
}

// measure runs each sender in a loop, and returns the latencies of the sends that complete after the warm-up.
// The first failed send ends the run.
func measure(senders []sender) ([]time.Duration, error) {
	body := make([]byte, *size)
	rand.Read(body)
	from := time.Now().Add(time.Duration(*warmup * float64(time.Second)))
	end := from.Add(time.Duration(*duration * float64(time.Second)))
	ctx, cancel := context.WithDeadline(context.Background(), end.Add(responseTimeout))
	defer cancel()
	group, ctx := errgroup.WithContext(ctx)
	latencies := make([][]time.Duration, len(senders))
	for i, send := range senders {
		group.Go(func() error {
			for sent := time.Now(); sent.Before(end); {
				if err := send(ctx, body); err != nil {
					return fmt.Errorf("a send failed: %w", err)
				}
				now := time.Now()
				if now.After(from) && now.Before(end) {
					latencies[i] = append(latencies[i], now.Sub(sent))
				}
				sent = now
			}
			return nil
		})
	}
	err := group.Wait()
	return slices.Concat(latencies...), err
}

func report(latencies []time.Duration) error {
	count := len(latencies)
	if count == 0 {
		return errors.New("no send completed")
	}
	slices.Sort(latencies)
	return json.NewEncoder(os.Stdout).Encode(map[string]any{"sends": map[string]any{
		"messages":          count,
		"messagesPerSecond": float64(count) / *duration,
		"p50Ms":             latencies[count/2].Seconds() * 1e3,
		"p99Ms":             latencies[count*99/100].Seconds() * 1e3,
		"errors":            map[string]int{},
	}})
}
