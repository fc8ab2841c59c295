package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// pollTimeout bounds one poll of several nodes.
const pollTimeout = 700 * time.Millisecond

// pollResult holds the outcome of polling several nodes.
type pollResult struct {
	responses map[string]StatusResponse // by polled address
	errors    map[string]error          // by polled address
}

// accountsFor reports whether each of addrs has responded, has refused the connection, or leads to this node.
func (p pollResult) accountsFor(addrs []string) bool {
	return !slices.ContainsFunc(addrs, func(addr string) bool {
		err := p.errors[addr]
		return err != nil && !errors.Is(err, transport.ErrRefused) && !errors.Is(err, rpc.ErrSelf)
	})
}

// foreignNodeError reports that the responding node is configured for a different cluster.
type foreignNodeError struct {
	addr  string
	id    transport.NodeID
	seeds []string
	// isUncertain is set if the seeds may be the same, because one of the two nodes has yet to resolve them.
	isUncertain bool
}

func (e *foreignNodeError) Error() string {
	return fmt.Sprintf("%s belongs to an unrelated cluster with seeds %q", e.addr, e.seeds)
}

// poll requests the status of all addrs except this node's own. The responses may come from any cluster.
func (ps *peers) poll(ctx context.Context, addrs []string) pollResult {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	p := pollResult{make(map[string]StatusResponse), make(map[string]error)}
	elapsed := ps.metadata.Clock().Source.Elapsed
	arrived := make(map[string]time.Duration)
	var mu sync.Mutex
	var wg panics.Group
	for _, addr := range slices.Compact(slices.Sorted(slices.Values(addrs))) {
		if addr == ps.metadata.Name {
			continue
		}
		wg.Go(func() {
			r, err := callAny(ctx, ps, addr, methodStatus, StatusRequest{})
			mu.Lock()
			defer mu.Unlock()
			if err == nil {
				p.responses[addr] = r
				arrived[addr] = elapsed()
			} else {
				p.errors[addr] = err
			}
		})
	}
	wg.Wait()
	for _, r := range p.responses { // a member may have responded only under an alias
		if _, ok := p.responses[r.Name]; !ok && ps.isMemberName(r.Name) {
			p.responses[r.Name] = r
			arrived[r.Name] = elapsed()
		}
	}
	for addr, r := range p.responses {
		if r.Time > 0 { // add the time that this node spent waiting for the other responses
			r.Time += int64(elapsed() - arrived[addr])
			p.responses[addr] = r
		}
	}
	return p
}
