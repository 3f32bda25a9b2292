// Drives the Go SDK with JSON commands; see the README of the gRPC conformance tests.
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"sync"

	rmq "github.com/apache/rocketmq-clients/golang/v5"
)

// command has the fields of every operation.
type command struct {
	ID            int64    `json:"id"`
	Op            string   `json:"op"`
	Client        string   `json:"client"`
	Endpoints     string   `json:"endpoints"`
	AccessKey     string   `json:"access_key"`
	SecretKey     string   `json:"secret_key"`
	Topics        []string `json:"topics"`
	Transactional bool     `json:"transactional"`
	Group         string   `json:"group"`
	Topic         string   `json:"topic"`
	Filter        string   `json:"filter"`
	FilterType    string   `json:"filter_type"`
	AwaitMs       int64    `json:"await_ms"`
	Message       message  `json:"message"`
	Transaction   string   `json:"transaction"`
	RecallHandle  string   `json:"recall_handle"`
	Max           int32    `json:"max"`
	InvisibleMs   int64    `json:"invisible_ms"`
	Delivery      int64    `json:"delivery"`
	OK            bool     `json:"ok"`
	SuspendMs     int64    `json:"suspend_ms"`
	Lite          bool     `json:"lite"`
	LiteTopic     string   `json:"lite_topic"`
}

// object is a reply or an event.
type object map[string]any

var operations = map[string]func(*command) (object, error){
	"producer":         startProducer,
	"simple":           startSimple,
	"push":             startPush,
	"close":            closeClient,
	"send":             send,
	"prepare":          prepare,
	"commit":           commit,
	"rollback":         rollback,
	"recall":           recall,
	"receive":          receive,
	"ack":              ack,
	"change_invisible": changeInvisible,
	"settle":           settle,
	"subscribe_lite":   subscribeLite,
	"unsubscribe_lite": unsubscribeLite,
}

var outputLock sync.Mutex

func emit(line object) {
	outputLock.Lock()
	defer outputLock.Unlock()
	if err := json.NewEncoder(os.Stdout).Encode(line); err != nil {
		log.Fatal(err)
	}
}

func execute(c *command) object {
	operation, ok := operations[c.Op]
	if !ok {
		return object{"id": c.ID, "error": "unknown operation " + c.Op}
	}
	reply, err := operation(c)
	if status, ok := rmq.AsErrRpcStatus(err); ok {
		err = fmt.Errorf("%w (code %d)", err, status.Code)
	}
	if err != nil {
		return object{"id": c.ID, "error": err.Error()}
	}
	if reply == nil {
		reply = object{}
	}
	reply["id"] = c.ID
	return reply
}

func main() {
	input := json.NewDecoder(os.Stdin)
	for {
		var c command
		if err := input.Decode(&c); errors.Is(err, io.EOF) {
			return
		} else if err != nil {
			log.Fatal(err)
		}
		go func() { emit(execute(&c)) }()
	}
}
