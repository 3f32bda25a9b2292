package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"sync/atomic"
	"time"

	rocketmq "github.com/apache/rocketmq-clients/golang/v5/protocol/v2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// As many as `trireme bench` creates.
const queues = 8

var (
	// Message ids must differ between runs, or the broker would take the sends for retries.
	runID    = time.Now().UnixNano()
	sequence atomic.Int64
)

// connectGRPC uses the SDK's generated stubs over plaintext, to measure the protocol without the SDK or TLS.
func connectGRPC() (sender, error) {
	connection, err := grpc.NewClient(*addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return nil, err
	}
	client := rocketmq.NewMessagingServiceClient(connection)
	headers := metadata.Pairs("x-mq-client-id", rand.Text(), "x-mq-language", "GOLANG")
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
