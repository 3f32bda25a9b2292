package main

import (
	"context"
	"sync"

	rmq "github.com/apache/rocketmq-clients/golang/v5"
)

// The prepared transactions, by name.
var transactions sync.Map

func startProducer(c *command) (object, error) {
	options := []rmq.ProducerOption{rmq.WithTopics(c.Topics...)}
	if c.Transactional {
		options = append(options, rmq.WithTransactionChecker(&rmq.TransactionChecker{Check: c.check}))
	}
	return c.start(rmq.NewProducer(c.config(), options...))
}

// check resolves a transaction as its message's "check" property says.
func (c *command) check(view *rmq.MessageView) rmq.TransactionResolution {
	emit(object{"event": "check", "client": c.Client, "message_id": view.GetMessageId()})
	switch view.GetProperties()["check"] {
	case "commit":
		return rmq.COMMIT
	case "rollback":
		return rmq.ROLLBACK
	default:
		return rmq.UNKNOWN
	}
}

// publish sends the command's message with the given function.
func (c *command) publish(send func(rmq.Producer, *rmq.Message) ([]*rmq.SendReceipt, error)) (object, error) {
	producer, err := find[rmq.Producer](&clients, c.Client)
	if err != nil {
		return nil, err
	}
	built, err := c.Message.build()
	if err != nil {
		return nil, err
	}
	receipts, err := send(producer, built)
	if err != nil {
		return nil, err
	}
	reply := object{"message_id": receipts[0].MessageID}
	if receipts[0].RecallHandle != "" {
		reply["recall_handle"] = receipts[0].RecallHandle
	}
	return reply, nil
}

func send(c *command) (object, error) {
	return c.publish(func(producer rmq.Producer, built *rmq.Message) ([]*rmq.SendReceipt, error) {
		return producer.Send(context.Background(), built)
	})
}

func prepare(c *command) (object, error) {
	return c.publish(func(producer rmq.Producer, built *rmq.Message) ([]*rmq.SendReceipt, error) {
		transaction := producer.BeginTransaction()
		transactions.Store(c.Transaction, transaction)
		return producer.SendWithTransaction(context.Background(), built, transaction)
	})
}

func commit(c *command) (object, error) {
	transaction, err := find[rmq.Transaction](&transactions, c.Transaction)
	if err != nil {
		return nil, err
	}
	return nil, transaction.Commit()
}

func rollback(c *command) (object, error) {
	transaction, err := find[rmq.Transaction](&transactions, c.Transaction)
	if err != nil {
		return nil, err
	}
	return nil, transaction.RollBack()
}

func recall(c *command) (object, error) {
	producer, err := find[rmq.Producer](&clients, c.Client)
	if err != nil {
		return nil, err
	}
	_, err = producer.Recall(context.Background(), c.Topic, c.RecallHandle)
	return nil, err
}
