package proposer

import (
	"slices"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// submission is a part of the next batch: operations of one node.
type submission struct {
	part   command.Batch
	refuse func(command.Rejection)
}

// Submit takes operations of one node for the next batch. If they do not get into the log, or may
// not have got there, refuse is called.
func (p *Proposer) Submit(part command.Batch, refuse func(command.Rejection)) {
	if why := p.enqueue(submission{part, refuse}); why != 0 {
		refuse(why)
		return
	}
	wait.Notify(p.cfg.Wake)
}

func (p *Proposer) enqueue(s submission) command.Rejection {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.leading {
		return command.NotLeader
	}
	if s.part.CheckWindow() != nil {
		return command.Invalid // no replica could apply it
	}
	if s.part.Count == 1 && int64(len(s.part.Ops)) > p.cfg.MaxEntry() {
		return command.Oversized
	}
	if p.bytes > maxQueueBytes {
		return command.Full
	}
	if s.part.Base > max(p.cfg.Clock.Now(), p.cfg.State.Clock())+maxBaseAhead {
		return command.ClockAhead
	}
	p.queue = append(p.queue, s)
	p.bytes += len(s.part.Ops)
	return 0
}

// partHead is about the size of an encoded submission without its operations.
const partHead = 48

// next returns the submissions of the next batch.
func (p *Proposer) next() []submission {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.queue) > 0 {
		p.cfg.Measure.Queues.Add(count(p.queue))
	}
	n, bytes, maxBytes := 0, 0, int(min(maxBatchBytes, p.cfg.MaxEntry()))
	for n < len(p.queue) && (n == 0 || bytes+len(p.queue[n].part.Ops)+n*partHead <= maxBytes) {
		bytes += len(p.queue[n].part.Ops)
		n++
	}
	batch := p.queue[:n:n]
	p.queue = p.queue[n:]
	if len(p.queue) == 0 {
		p.queue = nil
	}
	p.bytes -= bytes
	return batch
}

// Leads reports whether Submit takes operations.
func (p *Proposer) Leads() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.leading
}

// setLeading opens the queue, or closes it and refuses its content.
func (p *Proposer) setLeading(leading bool) {
	if queue := p.changeLeading(leading); !leading {
		refuseAll(queue, command.NotLeader)
	}
}

// changeLeading returns the queue. It empties the queue if this node does not lead any more.
func (p *Proposer) changeLeading(leading bool) (queue []submission) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.leading, queue = leading, p.queue
	if !leading {
		p.queue, p.bytes = nil, 0
	}
	return queue
}

func refuseAll(queue []submission, why command.Rejection) {
	for _, s := range queue {
		s.refuse(why)
	}
}

// refuseAbove refuses the submissions that need a higher level, and returns the others.
func refuseAbove(batch []submission, level uint8) []submission {
	return slices.DeleteFunc(batch, func(s submission) bool {
		if s.part.Level > level {
			s.refuse(command.OldMember)
		}
		return s.part.Level > level
	})
}

// rejectAbove rejects the submissions with a higher effect, and returns the others.
func (p *Proposer) rejectAbove(batch []submission, effect command.Effect) []submission {
	return slices.DeleteFunc(batch, func(s submission) bool {
		if s.part.Effect() <= effect {
			return false
		}
		p.cfg.Rejected()
		s.refuse(command.NoSpace)
		return true
	})
}

// RequestTimestamp has the proposer stamp a batch soon, for a node that has just got its state.
// Until that node has applied a stamp, its reads miss.
func (p *Proposer) RequestTimestamp() {
	p.timestampWanted.Store(true)
	wait.Notify(p.cfg.Wake)
}

// ProposeLimit has a memory limit logged. It replaces a proposal that has not been logged yet.
func (p *Proposer) ProposeLimit(limit command.Budget) {
	p.limit.Store(&limit)
	wait.Notify(p.cfg.Wake)
}

// IsLimitSettled reports whether no proposed limit is on its way to the state.
func (p *Proposer) IsLimitSettled() bool { return p.limit.Load() == nil }

// nextLimit returns the proposed limit until the state has it, because Raft may refuse a batch.
func (p *Proposer) nextLimit() command.Budget {
	if limit := p.limit.Load(); limit != nil {
		if *limit != p.cfg.State.Budget() {
			return *limit
		}
		p.limit.CompareAndSwap(limit, nil)
	}
	return command.Budget{}
}

// keys returns how many entries a batch can add.
func keys(batch []submission) (n int) {
	for _, s := range batch {
		for ops, op := command.ReadOps(s.part.Ops), (command.Op{}); ops.Next(&op); {
			if op.Kind != command.Renew {
				n += max(op.Count, 1)
			}
		}
	}
	return n
}

// size returns how many bytes of operations a batch has.
func size(batch []submission) (bytes int) {
	for _, s := range batch {
		bytes += len(s.part.Ops)
	}
	return bytes
}

// count returns how many operations a batch has.
func count(batch []submission) (n int) {
	for _, s := range batch {
		n += s.part.Count
	}
	return n
}

// Waiting returns the number of operations that wait for the next batches.
func (p *Proposer) Waiting() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return count(p.queue)
}

// encode returns the log entry of a batch.
func encode(batch []submission, stamp, wall int64, decided *command.Decisions) []byte {
	const head = 64
	capacity := head + decided.Size() + size(batch) + partHead*len(batch)
	entry := command.AppendLogEntry(make([]byte, 0, capacity), stamp, wall, decided, len(batch))
	for i := range batch {
		entry = command.AppendBatch(entry, &batch[i].part)
	}
	return entry
}
