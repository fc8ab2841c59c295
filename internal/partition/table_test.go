package partition

import (
	"math"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/placement"
	"github.com/inelpandzic/imdgo/internal/testutil/rpctest"
)

// A faulty leader writes an invalid placement table, which could crash every node. The other nodes keep the
// last valid one.
func TestNodeKeepsTheLastGoodTable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var net rpctest.Net
		node := start(t, &net, "a:1", "")
		metadata, sequence := node.owner.cfg.Metadata, uint64(0)
		write := func(corrupt func(*placementTable)) {
			next := placementTable{ReplicationFactor: 1, Rows: make([]row, MinCount)}
			for i := range next.Rows {
				next.Rows[i].Row = placement.Row{Epoch: 1, Voters: []processID{node.id()}, Start: emptyStart(1)}
				next.Rows[i].LostAt = time.Unix(0, 0)
			}
			corrupt(&next)
			b, err := msgpack.Marshal(&next)
			if err != nil {
				t.Fatal(err)
			}
			sequence++
			target := command.Target{Type: command.NewMapType(uint64(value.String)), Name: tableName}
			metadata.Replica().Submit(command.Batch{
				Origin:       5,
				FirstPending: sequence,
				First:        sequence,
				Base:         metadata.Clock.Now(),
				Count:        1,
				Ops:          command.AppendSet(nil, command.Set, 60_000, target, "", command.TTL{}, b, nil),
			}, func(reason command.Rejection) { t.Error("rejected: ", reason) })
			synctest.Wait()
		}
		isGood := func(r *placementTable) bool {
			return r != nil && len(r.Rows) == MinCount && slices.Equal(r.Rows[3].Voters, []processID{node.id()})
		}
		time.Sleep(time.Second) // let the node elect itself
		write(func(*placementTable) {})
		if got, _, err := node.owner.table.load(); err != nil || !isGood(got) {
			t.Fatalf("loading a valid table: %+v, %v", got, err)
		}
		for name, corrupt := range map[string]func(*placementTable){
			"no partitions":        func(t *placementTable) { t.Rows = nil },
			"no replicas":          func(t *placementTable) { t.ReplicationFactor = 0 },
			"twice the partitions": func(t *placementTable) { t.Rows = append(t.Rows, t.Rows...) },
			"no voters":            func(t *placementTable) { t.Rows[3].Voters = nil },
			"empty voter ID":       func(t *placementTable) { t.Rows[3].Voters = []processID{""} },
			"invalid voter address": func(t *placementTable) {
				t.Rows[3].Voters = []processID{"a\nb:1/0000000000000001#0000000000000001"}
			},
			"duplicate voter": func(t *placementTable) { t.Rows[3].Voters = []processID{node.id(), node.id()} },
			"epoch overflow":  func(t *placementTable) { t.Rows[3].Epoch = math.MaxUint64 },
			"index overflow":  func(t *placementTable) { t.Rows[3].Start.Index = math.MaxUint64 },
			"negative limits": func(t *placementTable) { t.Rows[3].Limits.MaxLogEntry = -1 },
			"year 10000": func(t *placementTable) {
				t.Rows[3].LostAt = time.Date(10_000, 1, 1, 0, 0, 0, 0, time.UTC)
			},
		} {
			write(corrupt)
			if got, _, err := node.owner.table.load(); err == nil || !isGood(got) || node.owner.TableError() == nil {
				t.Errorf("%s: load() error = %v, want an error along with the last valid table", name, err)
			}
		}
		write(func(*placementTable) {})
		if _, _, err := node.owner.table.load(); err != nil || node.owner.TableError() != nil {
			t.Errorf("loading a valid table again: %v", err)
		}
	})
}
