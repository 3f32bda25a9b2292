package main

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"time"

	rocketmq "github.com/apache/rocketmq-client-go/v2"
	"github.com/apache/rocketmq-client-go/v2/consumer"
	"github.com/apache/rocketmq-client-go/v2/primitive"
	"github.com/apache/rocketmq-client-go/v2/producer"
)

const (
	filteredBy     = "city = '上海' AND number BETWEEN 0 AND 100000"
	filteredWithin = 90 * time.Second
	filteredPause  = 5 * time.Millisecond
)

// kept holds the message numbers that a filtering consumer has received.
type kept struct {
	sync.Mutex
	numbers map[int]bool
}

func (k *kept) keep(message *primitive.MessageExt) {
	k.Lock()
	defer k.Unlock()
	number, err := strconv.Atoi(string(message.Body))
	if err != nil {
		number = -1
	}
	k.numbers[number] = true
}

// wrong describes how the received numbers differ from the even numbers below end, or returns "".
func (k *kept) wrong(end int) string {
	k.Lock()
	defer k.Unlock()
	for number := 0; number < end; number += 2 {
		if !k.numbers[number] {
			return fmt.Sprintf("%d did not come", number)
		}
	}
	if len(k.numbers) != (end+1)/2 {
		return fmt.Sprintf("%d came, %d were wanted", len(k.numbers), (end+1)/2)
	}
	return ""
}

// filters checks SQL92 filtering, first without faults and then while the leader is killed.
func filters(o options) {
	sender, err := rocketmq.NewProducer(producer.WithNameServer(namesrvs(o.namesrv)), producer.WithGroupName(o.group+"-p"))
	if err != nil {
		fail(err)
	}
	if err := sender.Start(); err != nil {
		fail(err)
	}
	say("READY")
	filtered(o, sender, "sql", 40, -1)
	filtered(o, sender, "sql-killed", 600, 200)
	if err := sender.Shutdown(); err != nil {
		fail(err)
	}
}

func filtered(o options, sender rocketmq.Producer, name string, count, killAt int) {
	topic, got := o.topic+"-"+name, &kept{numbers: map[int]bool{}}
	sendNumber(sender, topic, 0)
	receiver, err := rocketmq.NewPushConsumer(consumer.WithNameServer(namesrvs(o.namesrv)),
		consumer.WithGroupName(o.group+"-"+name), consumer.WithConsumeFromWhere(consumer.ConsumeFromFirstOffset))
	if err != nil {
		fail(err)
	}
	selector := consumer.MessageSelector{Type: consumer.SQL92, Expression: filteredBy}
	err = receiver.Subscribe(topic, selector,
		func(_ context.Context, messages ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
			for _, message := range messages {
				got.keep(message)
			}
			return consumer.ConsumeSuccess, nil
		})
	if err != nil {
		fail(err)
	}
	if err := receiver.Start(); err != nil {
		fail(err)
	}
	for number := 1; number < count; number++ {
		if number == killAt {
			say("KILL")
		}
		sendNumber(sender, topic, number)
		time.Sleep(filteredPause)
	}
	wrong := got.wrong(count)
	for deadline := time.Now().Add(filteredWithin); wrong != "" && time.Now().Before(deadline); wrong = got.wrong(count) {
		time.Sleep(retryPause)
	}
	if err := receiver.Shutdown(); err != nil {
		fail(err)
	}
	if wrong == "" {
		wrong = "ok"
	}
	say("CHECK", name, wrong)
}

// sendNumber retries a send until it is acknowledged or the deadline passes.
func sendNumber(sender rocketmq.Producer, topic string, number int) {
	city := "杭州"
	if number%2 == 0 {
		city = "上海"
	}
	for deadline := time.Now().Add(filteredWithin); time.Now().Before(deadline); time.Sleep(retryPause) {
		message := primitive.NewMessage(topic, []byte(strconv.Itoa(number)))
		message.WithProperty("city", city)
		message.WithProperty("number", strconv.Itoa(number))
		result, err := sender.SendSync(context.Background(), message)
		if err == nil && result.Status == primitive.SendOK {
			return
		}
	}
}
