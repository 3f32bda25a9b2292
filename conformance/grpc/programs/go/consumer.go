package main

import (
	"context"
	"sync"
	"time"

	rmq "github.com/apache/rocketmq-clients/golang/v5"
	v2 "github.com/apache/rocketmq-clients/golang/v5/protocol/v2"
)

// The messages that simple consumers received, and the channels that listeners wait on, by delivery number.
var received, verdicts sync.Map

func milliseconds(n int64) time.Duration {
	return time.Duration(n) * time.Millisecond
}

func (c *command) subscription() map[string]*rmq.FilterExpression {
	kind := rmq.TAG
	if c.FilterType == "sql" {
		kind = rmq.SQL92
	}
	return map[string]*rmq.FilterExpression{c.Topic: rmq.NewFilterExpressionWithType(c.Filter, kind)}
}

func startSimple(c *command) (object, error) {
	return c.start(rmq.NewSimpleConsumer(c.config(),
		rmq.WithSimpleSubscriptionExpressions(c.subscription()),
		rmq.WithSimpleAwaitDuration(milliseconds(c.AwaitMs))))
}

func startPush(c *command) (object, error) {
	listener := rmq.WithPushMessageListener(&rmq.FuncMessageListener{Consume: c.consume})
	if c.Lite {
		return c.start(rmq.NewLitePushConsumer(c.config(), rmq.NewLitePushConsumerConfig(c.Topic, milliseconds(c.InvisibleMs)), listener))
	}
	return c.start(rmq.NewPushConsumer(c.config(), rmq.WithPushSubscriptionExpressions(c.subscription()), listener))
}

func subscribeLite(c *command) (object, error) {
	consumer, err := find[rmq.LitePushConsumer](&clients, c.Client)
	if err != nil {
		return nil, err
	}
	return nil, consumer.SubscribeLite(c.LiteTopic)
}

func unsubscribeLite(c *command) (object, error) {
	consumer, err := find[rmq.LitePushConsumer](&clients, c.Client)
	if err != nil {
		return nil, err
	}
	return nil, consumer.UnSubscribeLite(c.LiteTopic)
}

// consume reports a message, and waits for the runner's verdict.
func (c *command) consume(view *rmq.MessageView) rmq.ConsumerResult {
	described := describe(view)
	verdict := make(chan rmq.ConsumerResult, 1)
	verdicts.Store(described.Number, verdict)
	defer verdicts.Delete(described.Number)
	emit(object{"event": "message", "client": c.Client, "message": described})
	return <-verdict
}

func settle(c *command) (object, error) {
	verdict, err := find[chan rmq.ConsumerResult](&verdicts, c.Delivery)
	if err != nil {
		return nil, err
	}
	switch {
	case c.SuspendMs > 0:
		verdict <- rmq.NewConsumerResultSuspend(milliseconds(c.SuspendMs))
	case c.OK:
		verdict <- rmq.SUCCESS
	default:
		verdict <- rmq.FAILURE
	}
	return nil, nil
}

func receive(c *command) (object, error) {
	consumer, err := find[rmq.SimpleConsumer](&clients, c.Client)
	if err != nil {
		return nil, err
	}
	views, err := consumer.Receive(context.Background(), c.Max, milliseconds(c.InvisibleMs))
	// The SDK reports an empty poll as an error.
	if status, ok := rmq.AsErrRpcStatus(err); err != nil && !(ok && status.Code == int32(v2.Code_MESSAGE_NOT_FOUND)) {
		return nil, err
	}
	messages := make([]delivery, len(views))
	for i, view := range views {
		messages[i] = describe(view)
		received.Store(messages[i].Number, view)
	}
	return object{"messages": messages}, nil
}

// leased returns the command's simple consumer and the message that it received.
func (c *command) leased() (rmq.SimpleConsumer, *rmq.MessageView, error) {
	consumer, err := find[rmq.SimpleConsumer](&clients, c.Client)
	if err != nil {
		return nil, nil, err
	}
	view, err := find[*rmq.MessageView](&received, c.Delivery)
	return consumer, view, err
}

func ack(c *command) (object, error) {
	consumer, view, err := c.leased()
	if err != nil {
		return nil, err
	}
	return nil, consumer.Ack(context.Background(), view)
}

func changeInvisible(c *command) (object, error) {
	consumer, view, err := c.leased()
	if err != nil {
		return nil, err
	}
	return nil, consumer.ChangeInvisibleDuration(view, milliseconds(c.InvisibleMs))
}
