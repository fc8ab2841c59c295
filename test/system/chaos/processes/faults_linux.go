package processes

import (
	"errors"
	"fmt"
	"net/rpc"
	"syscall"
	"time"

	"github.com/inelpandzic/imdgo/internal/testutil/testnet"
	"github.com/inelpandzic/imdgo/test/system/chaos/faults"
)

// CutOneWay implements [faults.Cluster].
func (c *Cluster) CutOneWay(from, to string) {
	c.network.Update(ip(from), ip(to), func(l *testnet.Condition) { l.Cut = true })
}

// Heal implements [faults.Cluster].
func (c *Cluster) Heal() { c.network.Heal() }

func (c *Cluster) changeBoth(a, b string, f func(*testnet.Condition)) {
	c.network.Update(ip(a), ip(b), f)
	c.network.Update(ip(b), ip(a), f)
}

// Delay implements [faults.Cluster].
func (c *Cluster) Delay(a, b string, d time.Duration) {
	c.changeBoth(a, b, func(l *testnet.Condition) { l.Delay = d })
}

// Lose implements [faults.Cluster].
func (c *Cluster) Lose(from, to string, fraction float64) {
	c.network.Update(ip(from), ip(to), func(l *testnet.Condition) { l.Loss = fraction })
}

// Reset implements [faults.Cluster].
func (c *Cluster) Reset(a, b string) {
	until := time.Now().Add(100 * time.Millisecond)
	c.changeBoth(a, b, func(l *testnet.Condition) { l.ResetUntil = until })
}

// Pause implements [faults.Cluster].
func (c *Cluster) Pause(node string) { c.pause(node, true, syscall.SIGSTOP) }

// Resume implements [faults.Cluster].
func (c *Cluster) Resume(node string) { c.pause(node, false, syscall.SIGCONT) }

func (c *Cluster) pause(node string, paused bool, s syscall.Signal) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if p := c.running[node]; p != nil {
		p.paused = paused
		p.resumedAt = time.Now()
		_ = p.Cmd.Process.Signal(s) // the process may have exited
	}
}

func (c *Cluster) setClock(node string, change func(*ClockError)) {
	c.mu.Lock()
	e, ok := c.clocks[node]
	if !ok {
		e.Rate = 1
	}
	change(&e)
	c.clocks[node] = e
	p := c.running[node]
	c.mu.Unlock()
	if p != nil {
		p.Go("SetClock", e, new(bool)) // fails if the process has exited
	}
}

// Skew implements [faults.Cluster].
func (c *Cluster) Skew(node string, d time.Duration) {
	if c.cfg.Clocks {
		c.setClock(node, func(e *ClockError) { e.Skew = d })
	}
}

// Drift implements [faults.Cluster].
func (c *Cluster) Drift(node string, rate float64) {
	if c.cfg.Clocks {
		c.setClock(node, func(e *ClockError) { e.Rate = rate })
	}
}

// Fill implements [faults.Cluster].
func (c *Cluster) Fill(node string) {
	c.mu.Lock()
	if p := c.running[node]; p != nil {
		p.diskFull = true
	}
	c.mu.Unlock()
	c.check(c.disks[node].fill())
}

// Free implements [faults.Cluster].
func (c *Cluster) Free(node string) { c.check(c.disks[node].free()) }

// check records err as a failure of the run, unless it is nil.
func (c *Cluster) check(err error) {
	if err != nil {
		c.fail(err)
	}
}

// CutPower implements [faults.Cluster].
func (c *Cluster) CutPower() {
	var all []*process
	for _, n := range c.names {
		if p := c.take(n); p != nil {
			all = append(all, p)
			_ = p.Cmd.Process.Kill()
		}
	}
	for _, p := range all {
		p.kill()
	}
	for _, n := range c.names { // excludes the extra node
		if d := c.disks[n]; d != nil {
			c.check(d.cutPower())
		}
	}
}

// SetFailpoint implements [faults.Cluster]. On return, the previous failpoint can no longer fire, unless a
// node failed to respond within a second.
func (c *Cluster) SetFailpoint(a faults.Failpoint) {
	c.mu.Lock()
	c.failpointSeq++
	previous := c.failpointDone
	c.failpointDone = nil
	for node, p := range c.running {
		own := SequencedFailpoint{a, c.failpointSeq}
		own.Hit = nil
		if a.Node != "" && a.Node != node {
			own.Failpoint = faults.Failpoint{}
		}
		lethal := own.Action == faults.Die && own.Point != ""
		if lethal {
			p.lethalFailpoints++
		}
		responded := make(chan struct{})
		c.failpointDone = append(c.failpointDone, responded)
		var hit bool
		done := p.Go("SetFailpoint", own, &hit).Done
		go func() {
			defer close(responded)
			if r := <-done; errors.As(r.Error, new(rpc.ServerError)) {
				c.fail(fmt.Errorf("setting a failpoint on %s: %w", node, r.Error))
			} else if lethal {
				hit = c.diedAtFailpoint(node, p, r.Error)
			}
			if hit {
				select {
				case a.Hit <- node:
				default:
				}
			}
		}()
	}
	c.mu.Unlock()
	limit := time.After(time.Second)
	for _, responded := range previous {
		select {
		case <-responded:
		case <-limit:
			return
		}
	}
}

// diedAtFailpoint reports whether a failpoint, and not another fault, killed the process. err is the result
// of the RPC that armed it.
func (c *Cluster) diedAtFailpoint(node string, p *process, err error) bool {
	c.mu.Lock()
	if err == nil {
		p.lethalFailpoints--
	}
	died := err != nil && c.running[node] == p
	if died {
		p.terminated = true
		delete(c.running, node)
	}
	c.mu.Unlock()
	if died {
		p.kill()
	}
	return died
}
