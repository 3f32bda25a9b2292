// The workloads of the failover drill, with default settings. conformance/README.md describes them.
package main

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	rocketmq "github.com/apache/rocketmq-client-go/v2"
	"github.com/apache/rocketmq-client-go/v2/consumer"
	"github.com/apache/rocketmq-client-go/v2/primitive"
	"github.com/apache/rocketmq-client-go/v2/producer"
)

const (
	drillKeys  = 8
	rolledBack = 3
	undecided  = 7
)

type sendFunc func(*primitive.Message) (*primitive.SendResult, error)

func drill(o options) {
	for _, workload := range strings.Split(o.workloads, ",") {
		startDrillConsumer(o, workload)
		if o.intervalMs > 0 {
			go produce(o, workload, startDrillProducer(o, workload))
		}
	}
	say("READY")
	<-stopped()
}

func startDrillConsumer(o options, workload string) {
	topic := o.topic + "-" + workload
	receiver, err := rocketmq.NewPushConsumer(consumer.WithNameServer(namesrvs(o.namesrv)), consumer.WithGroupName(topic),
		consumer.WithConsumeFromWhere(consumer.ConsumeFromFirstOffset), consumer.WithConsumerOrder(workload == "orderly"))
	must(err)
	must(receiver.Subscribe(topic, consumer.MessageSelector{},
		func(_ context.Context, messages ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
			for _, message := range messages {
				say("RECV", string(message.Body), workload, message.Queue.BrokerName, message.Queue.QueueId, message.QueueOffset)
			}
			return consumer.ConsumeSuccess, nil
		}))
	must(receiver.Start())
}

func startDrillProducer(o options, workload string) sendFunc {
	settings := []producer.Option{
		producer.WithNameServer(namesrvs(o.namesrv)), producer.WithGroupName(o.topic + "-" + workload + "-p"), producer.WithRetry(o.retries),
	}
	if workload == "transaction" {
		// Producers and consumers share one instance by default, and only the one that created it receives
		// check-backs.
		sender, err := rocketmq.NewTransactionProducer(decider{}, append(settings, producer.WithInstanceName(workload))...)
		must(err)
		must(sender.Start())
		return func(message *primitive.Message) (*primitive.SendResult, error) {
			result, err := sender.SendMessageInTransaction(context.Background(), message)
			if err != nil {
				return nil, err
			}
			return result.SendResult, nil
		}
	}
	if workload == "orderly" {
		settings = append(settings, producer.WithQueueSelector(producer.NewHashQueueSelector()))
	}
	sender, err := rocketmq.NewProducer(settings...)
	must(err)
	must(sender.Start())
	return func(message *primitive.Message) (*primitive.SendResult, error) {
		return sender.SendSync(context.Background(), message)
	}
}

// produce sends until the process ends.
func produce(o options, workload string, send sendFunc) {
	for number := 0; ; time.Sleep(time.Duration(o.intervalMs) * time.Millisecond) {
		message := primitive.NewMessage(o.topic+"-"+workload, []byte(strconv.Itoa(number)))
		if workload == "orderly" {
			message.WithShardingKey(strconv.Itoa(number % drillKeys))
		}
		say("TRY", number, workload)
		result, err := send(message)
		if err == nil && result.Status != primitive.SendOK {
			err = fmt.Errorf("status %d", result.Status)
		}
		if err != nil {
			say("FAIL", number, workload, err)
			continue
		}
		say("ACK", number, workload)
		number++
	}
}

// decider commits or rolls back a transaction, depending on the last digit of its number.
type decider struct{}

func lastDigit(message *primitive.Message) int {
	number, err := strconv.Atoi(string(message.Body))
	must(err)
	return number % 10
}

func decide(message *primitive.Message) primitive.LocalTransactionState {
	if lastDigit(message) == rolledBack {
		return primitive.RollbackMessageState
	}
	return primitive.CommitMessageState
}

func (decider) ExecuteLocalTransaction(message *primitive.Message) primitive.LocalTransactionState {
	if lastDigit(message) == undecided {
		return primitive.UnknowState
	}
	return decide(message)
}

func (decider) CheckLocalTransaction(message *primitive.MessageExt) primitive.LocalTransactionState {
	return decide(&message.Message)
}

func must(err error) {
	if err != nil {
		fail(err)
	}
}
