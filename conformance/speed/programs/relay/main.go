// Command relay forwards TCP connections, and delays the data in each direction without limiting its bandwidth.
//
//	relay -delay 1ms LISTEN=TARGET...
package main

import (
	"bytes"
	"flag"
	"log"
	"net"
	"os"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

const (
	chunkBytes      = 256 << 10
	chunksInTransit = 1024
	dialTimeout     = 5 * time.Second
)

var delay = flag.Duration("delay", time.Millisecond, "the delay in each direction")

type chunk struct {
	data []byte
	due  time.Time
}

func main() {
	flag.Parse()
	if flag.NArg() == 0 {
		log.Fatal("expected LISTEN=TARGET")
	}
	for _, route := range flag.Args() {
		from, to, _ := strings.Cut(route, "=")
		listener, err := net.Listen("tcp", from)
		check(err)
		go serve(listener, to)
	}
	select {}
}

func serve(listener net.Listener, target string) {
	for {
		client, err := listener.Accept()
		check(err)
		server, err := net.DialTimeout("tcp", target, dialTimeout)
		if err != nil {
			client.Close()
			continue
		}
		for from, to := range map[net.Conn]net.Conn{client: server, server: client} {
			chunks := make(chan chunk, chunksInTransit)
			go receive(from, chunks)
			go deliver(chunks, to)
		}
	}
}

func receive(from net.Conn, chunks chan<- chunk) {
	defer close(chunks)
	buffer := make([]byte, chunkBytes)
	for {
		count, err := from.Read(buffer)
		if err != nil {
			return
		}
		chunks <- chunk{due: time.Now().Add(*delay), data: bytes.Clone(buffer[:count])}
	}
}

// deliver writes each chunk when it is due. It waits on a timerfd, because time.Sleep can be a millisecond late.
func deliver(chunks <-chan chunk, to net.Conn) {
	defer to.Close()
	descriptor, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK)
	check(err)
	timer := os.NewFile(uintptr(descriptor), "timer")
	defer timer.Close()
	var expirations [8]byte
	for next := range chunks {
		if wait := time.Until(next.due); wait > 0 {
			check(unix.TimerfdSettime(descriptor, 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(int64(wait))}, nil))
			_, err := timer.Read(expirations[:])
			check(err)
		}
		if _, err := to.Write(next.data); err != nil {
			// This ends the opposite direction, which in turn closes our source.
			to.Close()
		}
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
