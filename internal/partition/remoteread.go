package partition

import (
	"context"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/codec"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/placement"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// Fetch is like Read, but reads from any replica, trying the leader first.
func (p *Partition) Fetch(ctx context.Context, l group.ReadOptions, key string) (group.Entry, error) {
	_, seen := p.Seen()
	found := make([]group.Entry, 1)
	q := KeyRead{Partition: p.index(), Key: key, partition: p, index: seen}
	if err := p.owner.fetch(ctx, l, []KeyRead{q}, []int{0}, found); err != nil {
		return group.Entry{}, err
	}
	return found[0], nil
}

// CatchUp makes all later reads on this node include the writes that the partition acknowledged before the call. Any
// linearizable read does that, because reads never go back; see [Partition.Read].
func (p *Partition) CatchUp(ctx context.Context) error {
	_, err := p.Fetch(ctx, group.ReadOptions{Linearizable: true}, "")
	return err
}

// Read returns the entries for several keys, from local replicas that are recent enough, and otherwise from
// other nodes. count is the partition count that the caller used to compute each key's partition. On error,
// the result holds the entries read so far.
func (p *Partitions) Read(ctx context.Context, l group.ReadOptions, count int, reads []KeyRead) ([]group.Entry, error) {
	all := p.All()
	if len(all) != count {
		return nil, errCountChanged
	}
	for i, q := range reads {
		reads[i].partition = all[q.Partition]
	}
	return p.read(ctx, l, reads)
}

func (p *Partitions) read(ctx context.Context, l group.ReadOptions, reads []KeyRead) (found []group.Entry, err error) {
	defer errs.Catch(p.cfg.Fail, &err)
	ctx, cancel := p.cfg.Metadata.Writes.WithTimeout(ctx)
	defer cancel()
	found = make([]group.Entry, len(reads))
	var pending []int
	for i, q := range reads {
		found[i], err = q.partition.Read(ctx, q.partition.Table(l.Map), l, q.Key)
		if err != nil {
			_, reads[i].index = q.partition.Seen()
			pending = append(pending, i)
		}
	}
	return found, p.fetch(ctx, l, reads, pending, found)
}

// fetch reads the keys at the indexes in pending from their replicas, into values. It batches the keys by
// node, and retries failures on other nodes.
func (p *Partitions) fetch(ctx context.Context, l group.ReadOptions, reads []KeyRead, pending []int,
	values []group.Entry) error {
	ctx, cancel := p.cfg.Metadata.Writes.WithTimeout(ctx)
	defer cancel()
	for round := 0; len(pending) > 0; round++ {
		if err := reads[0].partition.awaitAttempt(ctx, round, l.Linearizable); err != nil {
			for _, i := range pending {
				values[i] = group.Entry{} // discard a partial value
			}
			return err
		}
		nodes := make(map[processID][]int) // indexes into reads, by node
		for _, i := range pending {
			q := &reads[i]
			node := q.partition.nodeFor(q.attempts)
			nodes[node] = append(nodes[node], i)
		}
		var mu sync.Mutex // guards pending
		requested := len(pending)
		received := bytesReceived(reads)
		pending = nil
		var wg panics.Group
		for node, batch := range nodes {
			wg.Go(func() {
				left := p.fetchFrom(ctx, node, l, reads, batch, values)
				mu.Lock()
				defer mu.Unlock()
				pending = append(pending, left...)
			})
		}
		wg.Wait()
		if len(pending) < requested || bytesReceived(reads) > received {
			round = 0 // progress was made, so reset the backoff
		}
	}
	return nil
}

// bytesReceived returns the total size of the chunks received so far.
func bytesReceived(reads []KeyRead) (sum int) {
	for _, q := range reads {
		sum += int(q.offset)
	}
	return sum
}

const (
	// maxVoters is the maximum number of nodes that can serve a read.
	maxVoters = MaxReplicationFactor
	// readTimeout bounds the first attempt of a non-linearizable read. Each retry goes to another node and
	// doubles the timeout, because all nodes may be slow.
	readTimeout = 200 * time.Millisecond
	// minBackoff and maxBackoff bound the delay between attempts.
	minBackoff = 200 * time.Microsecond
	maxBackoff = 100 * time.Millisecond
)

// backOff sleeps, exponentially longer each time, once all nodes have been tried. The backoff matters because
// a read may keep failing until its timeout, as when no reachable replica has the log index that it requires.
func backOff(ctx context.Context, attempts int) {
	if attempts > maxVoters {
		wait.Sleep(ctx, min(minBackoff<<min(attempts-maxVoters-1, 16), maxBackoff))
	}
}

// awaitAttempt waits until the next attempt is due, or returns an error if the caller must give up. If the
// quorum is lost, a request that needs the leader fails immediately. Other requests fail only after they have
// tried all replicas.
func (p *Partition) awaitAttempt(ctx context.Context, attempts int, needsLeader bool) error {
	if attempts > maxVoters {
		var stop context.CancelFunc
		ctx, stop = p.Writes.UntilQuorumLost(ctx)
		defer stop()
	}
	backOff(ctx, attempts)
	if ctx.Err() != nil {
		return p.owner.cfg.Metadata.Writes.NotSentError(ctx)
	}
	if err := p.Writes.Err(); err != nil || !needsLeader {
		return err
	}
	return p.Writes.FailFast(ctx)
}

// retry calls attempt until it succeeds or ctx is done.
func (p *Partition) retry(ctx context.Context, needsLeader bool,
	attempt func(ctx context.Context, attempts int) bool) error {
	ctx, cancel := p.Writes.WithTimeout(ctx)
	defer cancel()
	for attempts := 0; !attempt(ctx, attempts); attempts++ {
		if err := p.awaitAttempt(ctx, attempts, needsLeader); err != nil {
			return err
		}
	}
	return nil
}

// nodeFor returns the node for the next attempt. The leader is first, since it usually holds the newest
// entries.
func (p *Partition) nodeFor(attempts int) processID {
	if l, ok := p.KnownLeader(); ok && attempts == 0 {
		return placement.AnyProcess(l.ID())
	}
	r := p.currentRow.Load()
	if r == nil {
		return ""
	}
	return r.voter(p.owner.member.Load(), attempts)
}

// fetchFrom reads the keys at the indexes in batch from one node. It returns the indexes that are still
// pending.
func (p *Partitions) fetchFrom(ctx context.Context, node processID, l group.ReadOptions, reads []KeyRead, batch []int,
	values []group.Entry) (pending []int) {
	defer func() {
		for _, i := range pending {
			reads[i].attempts++
		}
	}()
	m := p.member.Load()
	addr, incarnation, err := node.Node().Split()
	if m == nil || err != nil {
		wait.Sleep(ctx, minBackoff) // this node is between incarnations
		return batch
	}
	body := appendReadOptions(nil, l)
	for n, i := range batch {
		if len(body) > maxReadRequest && n > 0 {
			pending = batch[n:]
			batch = batch[:n]
			break
		}
		body = reads[i].append(body)
	}
	first := &reads[batch[0]] // one key stands for all: a slow node loses all its partitions at once
	timeout := readTimeout << min(first.attempts, 8)
	if l.Linearizable { // the node waits for a quorum
		timeout += callTimeout
	}
	ctx, cancel := first.partition.requestContext(ctx, node, timeout)
	defer cancel()
	var resp []byte
	if incarnation == m.Metadata().Incarnation {
		resp = p.lookupKeys(ctx, body)
	} else {
		to := rpc.Recipient{Incarnation: incarnation, Kind: rpc.KindPartitionRead}
		resp, err = m.Pool().Call(ctx, addr, to, rpc.Bytes(body))
	}
	if err != nil {
		p.cfg.Log.Debug("remote read failed", "node", node, "error", err)
		return append(batch, pending...)
	}
	r := codec.Reader{Rest: resp}
	for n, i := range batch {
		code := r.Byte("code")
		if r.Err != nil { // the remaining results did not fit
			return append(pending, batch[n:]...)
		}
		if code > resultFound { // a newer release's code, so the rest cannot be decoded
			return append(pending, batch[n:]...)
		}
		complete := false
		if code != resultRejected {
			complete, err = p.decodeResult(&r, code, &reads[i], &values[i])
			if !complete && err == nil {
				reads[i].attempts-- // not a failure: fetch the rest of the value from the same node
			}
		}
		if !complete {
			pending = append(pending, i)
		}
	}
	return pending
}

// decodeResult decodes the result of one read into v, and reports whether the value is complete. It returns
// an error if the result is malformed.
func (p *Partitions) decodeResult(r *codec.Reader, code byte, q *KeyRead, v *group.Entry) (complete bool, err error) {
	index := r.Uvarint("index")
	if code != resultAbsent {
		complete, err = readChunk(r, v)
	}
	if code == resultAbsent || err != nil {
		*v = group.Entry{}
	}
	v.Key = q.Key
	q.offset = len(v.Bytes)
	q.version = v.Version
	if r.Err != nil {
		return false, r.Err
	}
	if code == resultAbsent || complete {
		q.partition.MarkSeen(index)
		return true, nil
	}
	return false, err
}

// CallLeader invokes send for each node that may lead the partition, until one call succeeds or ctx is done.
// Package lease routes its requests through it.
func (p *Partition) CallLeader(ctx context.Context,
	send func(ctx context.Context, addr string, incarnation transport.Incarnation) error) error {
	return p.retry(ctx, true, func(ctx context.Context, attempts int) bool {
		node := p.nodeFor(attempts)
		ctx, cancel := p.requestContext(ctx, node, callTimeout)
		defer cancel()
		addr, incarnation, err := node.Node().Split()
		return err == nil && send(ctx, addr, incarnation) == nil
	})
}

// Page returns one page of a map's entries from a replica. If the node that issued the cursor no longer holds
// a replica, or has installed a snapshot since, the scan restarts at the first entry.
func (p *Partition) Page(ctx context.Context, l group.ReadOptions, want group.PageRequest) (page group.Page,
	err error) {
	defer errs.Catch(p.owner.cfg.Fail, &err)
	ctx, cancel := p.owner.cfg.Metadata.Writes.WithTimeout(ctx)
	defer cancel()
	_, index := p.Seen()
	err = p.retry(ctx, false, func(ctx context.Context, attempts int) bool {
		// A cursor is valid only on the node that issued it, so retry that node a few times before
		// restarting the scan elsewhere. If a single late response restarted it, a scan over a busy network
		// might never finish.
		node := processID(want.From.Node)
		r := p.currentRow.Load()
		canContinue := want.From.After != 0 && r != nil && r.hasVoterOn(node.Node())
		if !canContinue || attempts > 2 {
			node = p.nodeFor(attempts)
			want.From = group.Cursor{Node: string(node)}
		}
		found := p.scan(ctx, node, scanRequest{p.index(), l, index, want})
		if found == nil {
			return false
		}
		page = *found
		page.Next.Node = want.From.Node
		return isValidPage(&page, want)
	})
	if err != nil {
		return group.Page{}, err
	}
	// Large values are not returned inline, so fetch them by key.
	for i, e := range page.Entries {
		if !e.Found() {
			page.Entries[i], err = p.Fetch(ctx, l, e.Key)
			if err != nil {
				return group.Page{}, err
			}
		}
	}
	page.Entries = slices.DeleteFunc(page.Entries, func(e group.Entry) bool { return !e.Found() })
	return page, nil
}

// scan requests a page from a node. It returns nil if the request fails.
func (p *Partition) scan(ctx context.Context, node processID, q scanRequest) *group.Page {
	m := p.owner.member.Load()
	if m == nil || node == "" {
		return nil
	}
	ctx, cancel := p.requestContext(ctx, node, callTimeout)
	defer cancel()
	r, _ := call(ctx, p.owner, m, node, methodScan, q) // the caller tries another node
	return r.Page
}

// isValidPage reports whether p is a valid response to want. In particular, the cursor must advance, or the
// scan would never finish.
func isValidPage(p *group.Page, want group.PageRequest) bool {
	inRange := uint(p.Len) <= math.MaxInt32 && len(p.Entries) <= want.Limit
	mustAdvance := p.More && want.Limit != 0 && p.Next.Resets == want.From.Resets
	hasInvalidTags := slices.ContainsFunc(p.Entries, func(e group.Entry) bool { return !e.Tags.Valid() })
	return inRange && !hasInvalidTags && (!mustAdvance || p.Next.After > want.From.After)
}
