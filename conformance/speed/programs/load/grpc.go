package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	rocketmq "github.com/apache/rocketmq-clients/golang/v5/protocol/v2"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// As many as `trireme bench` creates.
const queues = 8

var (
	// Message ids must differ between runs, or the broker would take the sends for retries.
	runID    = time.Now().UnixNano()
	sequence atomic.Int64
)

// dialGRPC uses the SDK's generated stubs over plaintext, to measure the protocol without the SDK or TLS.
func dialGRPC() (rocketmq.MessagingServiceClient, metadata.MD, error) {
	connection, err := grpc.NewClient(*addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	return rocketmq.NewMessagingServiceClient(connection), metadata.Pairs("x-mq-client-id", rand.Text(), "x-mq-language", "GOLANG"), err
}

func connectGRPC() (sender, error) {
	client, headers, err := dialGRPC()
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context, body []byte) error {
		response, err := client.SendMessage(metadata.NewOutgoingContext(ctx, headers), sendRequest(body))
		if err == nil && response.GetStatus().GetCode() != rocketmq.Code_OK {
			return fmt.Errorf("rejected: %v", response.GetStatus())
		}
		return err
	}, nil
}

func sendRequest(body []byte) *rocketmq.SendMessageRequest {
	number := sequence.Add(1)
	return &rocketmq.SendMessageRequest{Messages: []*rocketmq.Message{{
		Topic: &rocketmq.Resource{Name: *topic},
		SystemProperties: &rocketmq.SystemProperties{
			MessageId:     fmt.Sprintf("01%016X%016X", runID, number),
			MessageType:   rocketmq.MessageType_NORMAL,
			BodyEncoding:  rocketmq.Encoding_IDENTITY,
			BornTimestamp: timestamppb.Now(),
			QueueId:       int32(number % queues),
		},
		Body: body,
	}}}
}

// subscribeGRPC joins a new group. Like a push consumer, it keeps one receive open for each queue, and acknowledges each
// message with a call of its own. The topic must be new, or the group would start at an earlier run's messages.
func subscribeGRPC(context.Context) (consumer, error) {
	client, headers, err := dialGRPC()
	group, subject := &rocketmq.Resource{Name: fmt.Sprint("speed-", runID)}, &rocketmq.Resource{Name: *topic}
	request := &rocketmq.ReceiveMessageRequest{
		Group: group, MessageQueue: &rocketmq.MessageQueue{Topic: subject, Id: -1}, BatchSize: 32,
		InvisibleDuration: durationpb.New(time.Minute), LongPollingTimeout: durationpb.New(5 * time.Second),
	}
	return func(ctx context.Context, done func([]byte)) error {
		calls, ctx := errgroup.WithContext(metadata.NewOutgoingContext(ctx, headers))
		acknowledge := func(message *rocketmq.Message) error {
			entry := &rocketmq.AckMessageEntry{
				MessageId: message.GetSystemProperties().GetMessageId(), ReceiptHandle: message.GetSystemProperties().GetReceiptHandle(),
			}
			response, err := client.AckMessage(ctx, &rocketmq.AckMessageRequest{Group: group, Topic: subject, Entries: []*rocketmq.AckMessageEntry{entry}})
			if err != nil || response.GetStatus().GetCode() != rocketmq.Code_OK {
				return errors.Join(err, fmt.Errorf("not acknowledged: %v", response.GetStatus()))
			}
			done(message.GetBody())
			return nil
		}
		for range queues {
			calls.Go(func() error {
				for {
					messages, err := receive(ctx, client, request)
					if err != nil {
						return err
					}
					for _, message := range messages {
						calls.Go(func() error { return acknowledge(message) })
					}
				}
			})
		}
		return calls.Wait()
	}, err
}

func receive(ctx context.Context, client rocketmq.MessagingServiceClient, request *rocketmq.ReceiveMessageRequest) ([]*rocketmq.Message, error) {
	stream, err := client.ReceiveMessage(ctx, request)
	if err != nil {
		return nil, err
	}
	var messages []*rocketmq.Message
	for {
		item, err := stream.Recv()
		switch status := item.GetStatus(); {
		case err == io.EOF:
			return messages, nil
		case err != nil:
			return nil, err
		case status != nil && status.GetCode() != rocketmq.Code_OK && status.GetCode() != rocketmq.Code_MESSAGE_NOT_FOUND:
			return nil, fmt.Errorf("rejected: %v", status)
		case item.GetMessage() != nil:
			messages = append(messages, item.GetMessage())
		}
	}
}
