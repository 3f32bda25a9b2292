package main

import (
	"slices"
	"sync"
	"time"
)

// latencies collects the operations that complete between from and end. It is safe for concurrent use.
type latencies struct {
	from, end time.Time
	mutex     sync.Mutex
	all       []time.Duration
}

func (l *latencies) record(started time.Time) {
	if now := time.Now(); now.After(l.from) && now.Before(l.end) {
		l.mutex.Lock()
		defer l.mutex.Unlock()
		l.all = append(l.all, now.Sub(started))
	}
}

func (l *latencies) summary() map[string]any {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	count := len(l.all)
	summary := map[string]any{"messages": count, "messagesPerSecond": float64(count) / *duration, "errors": map[string]int{}}
	if count > 0 {
		slices.Sort(l.all)
		summary["p50Ms"], summary["p99Ms"] = l.all[count/2].Seconds()*1e3, l.all[count*99/100].Seconds()*1e3
	}
	return summary
}
