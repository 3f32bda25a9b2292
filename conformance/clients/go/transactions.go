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
	transactions         = 40
	transactionsWithKill = 400
	killAt               = 100
	transactionPause     = 20 * time.Millisecond
	settledWithin        = 120 * time.Second
)

// ledger records which messages were begun, checked back and received. Of every four messages, one is
// committed immediately and one is rolled back. The other two stay undecided, and on check-back one is
// committed and the other rolled back. A transaction that failed to begin is rolled back.
type ledger struct {
	sync.Mutex
	begun, asked map[int]bool
	received     map[int]map[string]bool
}

func isCommitted(number int) bool    { return number%2 == 0 }
func isDecidedLater(number int) bool { return number%4 >= 2 }

func numberOf(message *primitive.Message) int {
	number, err := strconv.Atoi(message.GetProperty("number"))
	if err != nil {
		return -1
	}
	return number
}

func decisionOn(number int) primitive.LocalTransactionState {
	if isCommitted(number) {
		return primitive.CommitMessageState
	}
	return primitive.RollbackMessageState
}

func (l *ledger) ExecuteLocalTransaction(message *primitive.Message) primitive.LocalTransactionState {
	l.Lock()
	defer l.Unlock()
	number := numberOf(message)
	l.begun[number] = true
	if isDecidedLater(number) {
		return primitive.UnknowState
	}
	return decisionOn(number)
}

func (l *ledger) CheckLocalTransaction(message *primitive.MessageExt) primitive.LocalTransactionState {
	l.Lock()
	defer l.Unlock()
	number := numberOf(&message.Message)
	l.asked[number] = true
	if !l.begun[number] {
		return primitive.RollbackMessageState
	}
	return decisionOn(number)
}

func (l *ledger) receive(message *primitive.MessageExt) {
	l.Lock()
	defer l.Unlock()
	number := numberOf(&message.Message)
	if l.received[number] == nil {
		l.received[number] = map[string]bool{}
	}
	l.received[number][fmt.Sprint(message.Queue.QueueId, "/", message.QueueOffset)] = true
}

// missing describes a check-back or delivery that is still outstanding for the messages in [first, end).
// Deliveries that must never happen are reported by wrong.
func (l *ledger) missing(first, end int) string {
	l.Lock()
	defer l.Unlock()
	begun := 0
	for number := first; number < end; number++ {
		if l.begun[number] {
			begun++
		}
	}
	// After a kill, this client keeps sending to the dead leader for up to 30 s, until it refreshes the
	// route.
	if begun <= (end-first)/8 {
		return fmt.Sprint("only ", begun, " were begun")
	}
	for number := first; number < end; number++ {
		switch {
		case !l.begun[number]:
		case isDecidedLater(number) && !l.asked[number]:
			return fmt.Sprintf("nobody asked about %d", number)
		case isCommitted(number) && l.received[number] == nil:
			return fmt.Sprintf("%d was committed and did not come", number)
		}
	}
	return ""
}

func (l *ledger) wrong() string {
	l.Lock()
	defer l.Unlock()
	for number, places := range l.received {
		if !l.begun[number] || !isCommitted(number) || len(places) != 1 {
			return fmt.Sprintf("%d is doubled, or rolled back and received: %v", number, places)
		}
	}
	return ""
}

func (l *ledger) settled(first, end int) string {
	deadline := time.Now().Add(settledWithin)
	for missing := l.missing(first, end); missing != ""; missing = l.missing(first, end) {
		if time.Now().After(deadline) {
			return missing
		}
		time.Sleep(retryPause)
	}
	return l.wrong()
}

func tellCheck(name, complaint string) {
	if complaint == "" {
		complaint = "ok"
	}
	say("CHECK", name, complaint)
}

func transact(o options) {
	books := &ledger{begun: map[int]bool{}, asked: map[int]bool{}, received: map[int]map[string]bool{}}
	sender, err := rocketmq.NewTransactionProducer(books, producer.WithNameServer(namesrvs(o.namesrv)),
		producer.WithGroupName(o.group+"-p"), producer.WithRetry(0),
		producer.WithSendMsgTimeout(10*time.Second))
	if err != nil {
		fail(err)
	}
	if err := sender.Start(); err != nil {
		fail(err)
	}
	// This client cannot start a consumer until its topic exists.
	begin := func(first, count int) {
		for number := first; number < first+count; number++ {
			if number == transactions+killAt {
				say("KILL")
			}
			time.Sleep(transactionPause)
			message := primitive.NewMessage(o.topic, []byte(fmt.Sprint("事务 ", number)))
			message.WithProperty("number", strconv.Itoa(number))
			// During an outage the transaction counts as not begun, whether or not its half message was
			// stored.
			sender.SendMessageInTransaction(context.Background(), message)
		}
	}
	say("READY")
	// Send a transaction that is rolled back, to create the topic and let the client fetch its route.
	first := primitive.NewMessage(o.topic, []byte("first"))
	first.WithProperty("number", "-1")
	for tries := 0; tries < 10; tries++ {
		if _, err := sender.SendMessageInTransaction(context.Background(), first); err == nil {
			break
		}
		time.Sleep(retryPause)
	}
	begin(0, transactions)
	receiver, err := rocketmq.NewPushConsumer(consumer.WithNameServer(namesrvs(o.namesrv)),
		consumer.WithGroupName(o.group), consumer.WithConsumeFromWhere(consumer.ConsumeFromFirstOffset))
	if err != nil {
		fail(err)
	}
	err = receiver.Subscribe(o.topic, consumer.MessageSelector{},
		func(_ context.Context, messages ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
			for _, message := range messages {
				books.receive(message)
			}
			return consumer.ConsumeSuccess, nil
		})
	if err != nil {
		fail(err)
	}
	if err := receiver.Start(); err != nil {
		fail(err)
	}
	tellCheck("commit-rollback-and-questions", books.settled(0, transactions))
	begin(transactions, transactionsWithKill)
	tellCheck("leader-killed", books.settled(transactions, transactions+transactionsWithKill))
	if err := receiver.Shutdown(); err != nil {
		fail(err)
	}
	if err := sender.Shutdown(); err != nil {
		fail(err)
	}
}
