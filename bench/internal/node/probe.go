package node

import (
	"context"
	"time"

	"github.com/inelpandzic/imdgo/bench/internal/load"
	"github.com/inelpandzic/imdgo/bench/internal/process"
)

// Probe writes show when the cluster accepts writes.
const (
	probeInterval = time.Millisecond
	probeTimeout  = 250 * time.Millisecond
)

// probeWrites writes until stopProbeWrites is called, and returns the acknowledged writes.
func (h *Host) probeWrites(index int) (acknowledged []Span, err error) {
	n, err := h.node(index)
	if err != nil {
		return nil, err
	}
	for i := uint64(0); !h.probesStopped(); i++ {
		start := time.Now().UnixNano()
		ctx, cancel := context.WithTimeout(context.Background(), probeTimeout)
		err := n.Set(ctx, 0, load.Key(i%1000), load.Value, 0)
		cancel()
		if err == nil {
			acknowledged = append(acknowledged, Span{start, time.Now().UnixNano()})
			h.lastAckedWriteStart.Store(start)
		}
		time.Sleep(probeInterval)
	}
	return acknowledged, nil
}

func (h *Host) lastAckedWrite(process.None) (int64, error) { return h.lastAckedWriteStart.Load(), nil }

func (h *Host) probesStopped() bool {
	select {
	case <-h.stopProbes:
		return true
	default:
		return false
	}
}

// stopProbeWrites permanently stops the probe writes of all nodes.
func (h *Host) stopProbeWrites(process.None) (none process.None, err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.probesStopped() {
		close(h.stopProbes)
	}
	return none, nil
}
