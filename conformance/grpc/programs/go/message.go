package main

import (
	"sync/atomic"
	"time"

	rmq "github.com/apache/rocketmq-clients/golang/v5"
)

// message is the JSON form of a message to send.
type message struct {
	Topic        string            `json:"topic"`
	Body         []byte            `json:"body"`
	Keys         []string          `json:"keys"`
	Properties   map[string]string `json:"properties"`
	Tag          *string           `json:"tag"`
	MessageGroup *string           `json:"message_group"`
	DeliverAtMs  *int64            `json:"deliver_at_ms"`
	Priority     *int32            `json:"priority"`
	LiteTopic    string            `json:"lite_topic"`
}

// delivery is the JSON form of a received message. The SDK does not expose its priority.
type delivery struct {
	message
	Number      int64  `json:"delivery"`
	MessageID   string `json:"message_id"`
	Attempt     int32  `json:"attempt"`
	QueueOffset int64  `json:"queue_offset"`
}

var deliveries atomic.Int64

func (m *message) build() (*rmq.Message, error) {
	built := &rmq.Message{Topic: m.Topic, Body: m.Body, Tag: m.Tag}
	built.SetKeys(m.Keys...)
	for name, value := range m.Properties {
		built.AddProperty(name, value)
	}
	if m.MessageGroup != nil {
		built.SetMessageGroup(*m.MessageGroup)
	}
	if m.DeliverAtMs != nil {
		built.SetDelayTimestamp(time.UnixMilli(*m.DeliverAtMs))
	}
	if m.LiteTopic != "" {
		built.SetLiteTopic(m.LiteTopic)
	}
	if m.Priority != nil {
		return built, built.SetPriority(*m.Priority)
	}
	return built, nil
}

func describe(view *rmq.MessageView) delivery {
	fields := message{
		Topic:        view.GetTopic(),
		Body:         view.GetBody(),
		Keys:         append([]string{}, view.GetKeys()...),
		Properties:   view.GetProperties(),
		Tag:          view.GetTag(),
		MessageGroup: view.GetMessageGroup(),
		LiteTopic:    view.GetLiteTopic(),
	}
	if fields.Properties == nil {
		fields.Properties = map[string]string{}
	}
	if at := view.GetDeliveryTimestamp(); at != nil {
		ms := at.UnixMilli()
		fields.DeliverAtMs = &ms
	}
	return delivery{fields, deliveries.Add(1), view.GetMessageId(), view.GetDeliveryAttempt(), view.GetOffset()}
}
