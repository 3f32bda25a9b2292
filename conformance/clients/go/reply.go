package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	rocketmq "github.com/apache/rocketmq-client-go/v2"
	"github.com/apache/rocketmq-client-go/v2/consumer"
	"github.com/apache/rocketmq-client-go/v2/primitive"
	"github.com/apache/rocketmq-client-go/v2/producer"
)

const (
	requests    = 20
	replyWithin = 10 * time.Second
	// The first reply has to wait until the consumer is assigned its queues.
	firstWithin = 60 * time.Second
	tryWithin   = 3 * time.Second
)

// check prints the result of a check.
func check(name string, err error) {
	if err != nil {
		say("CHECK", name, err)
		return
	}
	say("CHECK", name, "ok")
}

// reply sends requests and replies to them. It does not kill the leader, because this client's Request panics
// with a nil pointer dereference when its connection breaks.
func reply(o options) {
	requester, replier := started(o, "-requesters"), started(o, "-repliers")
	// This client cannot start a consumer until its topic exists.
	if _, err := requester.SendSync(context.Background(), primitive.NewMessage(o.topic, []byte("no question"))); err != nil {
		fail(err)
	}
	receiver, err := rocketmq.NewPushConsumer(consumer.WithNameServer(namesrvs(o.namesrv)),
		consumer.WithGroupName(o.group), consumer.WithConsumeFromWhere(consumer.ConsumeFromFirstOffset))
	if err != nil {
		fail(err)
	}
	err = receiver.Subscribe(o.topic, consumer.MessageSelector{},
		func(_ context.Context, messages ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
			for _, message := range messages {
				if message.GetProperty(primitive.PropertyCorrelationID) == "" {
					continue
				}
				if _, err := replier.SendSync(context.Background(), replyTo(message)); err != nil {
					fmt.Fprintln(os.Stderr, "no reply to", string(message.Body), err)
				}
			}
			return consumer.ConsumeSuccess, nil
		})
	if err != nil {
		fail(err)
	}
	if err := receiver.Start(); err != nil {
		fail(err)
	}
	say("READY")
	check("first-request", answered(requester, o.topic))
	check("requests", ask(requester, o.topic))
	for _, closing := range []func() error{requester.Shutdown, replier.Shutdown, receiver.Shutdown} {
		if err := closing(); err != nil {
			fail(err)
		}
	}
}

func started(o options, name string) rocketmq.Producer {
	made, err := rocketmq.NewProducer(producer.WithNameServer(namesrvs(o.namesrv)),
		producer.WithGroupName(o.group+name), producer.WithInstanceName(o.group+name))
	if err != nil {
		fail(err)
	}
	if err := made.Start(); err != nil {
		fail(err)
	}
	return made
}

// replyTo builds the reply by hand, because the client's helper is internal and omits the body.
func replyTo(message *primitive.MessageExt) *primitive.Message {
	made := primitive.NewMessage(message.GetProperty(primitive.PropertyCluster)+"_REPLY_TOPIC",
		[]byte("re: "+string(message.Body)))
	made.WithProperty(primitive.PropertyMsgType, "reply")
	for _, name := range []string{primitive.PropertyCorrelationID, primitive.PropertyMessageReplyToClient, primitive.PropertyMessageTTL} {
		made.WithProperty(name, message.GetProperty(name))
	}
	return made
}

// answered repeats a request until it gets a reply.
func answered(requester rocketmq.Producer, topic string) error {
	for giveUpAt := time.Now().Add(firstWithin); ; {
		_, err := requester.Request(context.Background(), tryWithin, primitive.NewMessage(topic, []byte("early")))
		if err == nil || time.Now().After(giveUpAt) {
			return err
		}
		fmt.Fprintln(os.Stderr, "no reply yet:", err)
		time.Sleep(retryPause)
	}
}

func ask(requester rocketmq.Producer, topic string) error {
	for number := range requests {
		question := fmt.Sprintf("question %d", number)
		told, err := requester.Request(context.Background(), replyWithin, primitive.NewMessage(topic, []byte(question)))
		if err != nil {
			return fmt.Errorf("%s: %w", question, err)
		}
		if got := strings.TrimSpace(string(told.Body)); got != "re: "+question {
			return fmt.Errorf("%s: another reply: %s", question, got)
		}
	}
	return nil
}
