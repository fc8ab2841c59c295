package node

import (
	"context"
	"time"

	"github.com/inelpandzic/imdgo/bench/internal/load"
)

// Probe writes show when the cluster accepts writes.
const (
	probeInterval = time.Millisecond
	probeTimeout  = 250 * time.Millisecond
)

// A Span holds the start and end of one call, in Unix nanoseconds.
type Span struct{ Start, End int64 }

// ProbeWrites writes until StopProbeWrites is called, and reports the acknowledged writes.
func (h *Host) ProbeWrites(_ struct{}, acknowledged *[]Span) error {
	for i := uint64(0); !h.probesStopped.Load(); i++ {
		start := time.Now().UnixNano()
		ctx, cancel := context.WithTimeout(context.Background(), probeTimeout)
		err := h.node.Set(ctx, 0, load.Key(i%1000), load.Value, 0)
		cancel()
		if err == nil {
			*acknowledged = append(*acknowledged, Span{start, time.Now().UnixNano()})
			h.lastAckedWriteStart.Store(start)
		}
		time.Sleep(probeInterval)
	}
	return nil
}

// LastAckedWrite reports the start of the latest acknowledged probe write.
func (h *Host) LastAckedWrite(_ struct{}, start *int64) error {
	*start = h.lastAckedWriteStart.Load()
	return nil
}

// StopProbeWrites permanently stops the probe writes.
func (h *Host) StopProbeWrites(struct{}, *struct{}) error {
	h.probesStopped.Store(true)
	return nil
}
