package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"golang.org/x/sync/errgroup"
)

const (
	replicas = 3
	// A cluster without a leader may not respond at all, so the caller retries.
	createTimeout = time.Second
)

func dialJetStream() (jetstream.JetStream, error) {
	connection, err := nats.Connect(*addr, nats.NoReconnect())
	if err != nil {
		return nil, err
	}
	return jetstream.New(connection)
}

// createStream is idempotent, and fails until the stream has a leader and all replicas are current.
func createStream() error {
	client, err := dialJetStream()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), createTimeout)
	defer cancel()
	config := jetstream.StreamConfig{Name: *topic, Storage: jetstream.FileStorage, Replicas: replicas}
	stream, err := client.CreateStream(ctx, config)
	if err != nil {
		return err
	}
	info, err := stream.Info(ctx)
	if err != nil {
		return err
	}
	if info.Cluster == nil || info.Cluster.Leader == "" || len(info.Cluster.Replicas) != replicas-1 {
		return errors.New("the stream's group has not formed")
	}
	for _, replica := range info.Cluster.Replicas {
		if !replica.Current {
			return fmt.Errorf("replica %s is not current", replica.Name)
		}
	}
	fmt.Println(info.Cluster.Leader)
	return nil
}

func connectNATS() (sender, error) {
	client, err := dialJetStream()
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context, body []byte) error {
		_, err := client.Publish(ctx, *topic, body, jetstream.WithRetryAttempts(0))
		return err
	}, nil
}

// subscribeNATS joins a durable pull consumer, which has as many replicas as the stream.
func subscribeNATS(ctx context.Context) (consumer, error) {
	client, err := dialJetStream()
	if err != nil {
		return nil, err
	}
	config := jetstream.ConsumerConfig{
		Durable: "speed", DeliverPolicy: jetstream.DeliverNewPolicy, AckPolicy: jetstream.AckExplicitPolicy, MaxAckPending: -1,
	}
	// An earlier run's consumer would still get that run's last messages.
	if err := client.DeleteConsumer(ctx, *topic, config.Durable); err != nil && !errors.Is(err, jetstream.ErrConsumerNotFound) {
		return nil, err
	}
	durable, err := client.CreateConsumer(ctx, *topic, config)
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context, done func([]byte)) error {
		messages, err := durable.Messages()
		if err != nil {
			return err
		}
		acks, ctx := errgroup.WithContext(ctx)
		defer context.AfterFunc(ctx, messages.Stop)()
		for {
			message, err := messages.Next()
			if err != nil {
				return errors.Join(err, acks.Wait())
			}
			acks.Go(func() error {
				err := message.DoubleAck(ctx)
				if err == nil {
					done(message.Data())
				}
				return err
			})
		}
	}, nil
}
