package main

import (
	"fmt"
	"sync"

	rmq "github.com/apache/rocketmq-clients/golang/v5"
	"github.com/apache/rocketmq-clients/golang/v5/credentials"
)

// client is a producer or a consumer.
type client interface {
	Start() error
	GracefulStop() error
}

// The started clients, by name.
var clients sync.Map

// find returns the entry of a table, if it has the expected type.
func find[T any](table *sync.Map, key any) (T, error) {
	entry, _ := table.Load(key)
	value, ok := entry.(T)
	if !ok {
		return value, fmt.Errorf("%v is unknown, or does not support this operation", key)
	}
	return value, nil
}

func (c *command) config() *rmq.Config {
	config := &rmq.Config{Endpoint: c.Endpoints, ConsumerGroup: c.Group}
	if c.AccessKey != "" {
		config.Credentials = &credentials.SessionCredentials{AccessKey: c.AccessKey, AccessSecret: c.SecretKey}
	}
	return config
}

// start takes the results of a client's constructor.
func (c *command) start(created client, err error) (object, error) {
	if err != nil {
		return nil, err
	}
	if err := created.Start(); err != nil {
		return nil, err
	}
	clients.Store(c.Client, created)
	return nil, nil
}

func closeClient(c *command) (object, error) {
	found, err := find[client](&clients, c.Client)
	if err != nil {
		return nil, err
	}
	clients.Delete(c.Client)
	return nil, found.GracefulStop()
}
