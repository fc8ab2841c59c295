package health

import (
	"fmt"
	"testing"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// appliedLog returns a log with checkpoints, which are given as pairs of index and checksum.
func appliedLog(group uint16, cluster transport.ClusterID, pairs ...uint64) []AppliedLog {
	log := AppliedLog{Group: group, Cluster: cluster}
	for i := 0; i < len(pairs); i += 2 {
		log.Checkpoints = append(log.Checkpoints, Checkpoint{Index: pairs[i], Sum: pairs[i+1]})
	}
	return []AppliedLog{log}
}

func TestCompareLogs(t *testing.T) {
	metadata := func(pairs ...uint64) []AppliedLog { return appliedLog(0, 1, pairs...) }
	for name, c := range map[string]struct {
		logs [][]AppliedLog // of the members a, b, and so on
		want string
	}{
		"equal":           {[][]AppliedLog{metadata(9, 1, 5, 2), metadata(8, 3, 5, 2), nil}, "[]"},
		"no common index": {[][]AppliedLog{metadata(9, 1), metadata(8, 2)}, "[]"},
		"other group":     {[][]AppliedLog{metadata(9, 1), appliedLog(1, 1, 9, 2)}, "[]"},
		"other epoch":     {[][]AppliedLog{appliedLog(1, 1, 9, 1), appliedLog(1, 2, 9, 2)}, "[]"},
		"last entry differs": {[][]AppliedLog{metadata(9, 1, 5, 2), metadata(9, 3, 5, 2), metadata(9, 1, 5, 2)},
			"[the replicated maps on b versus a and c]"},
		"older index covers more": {[][]AppliedLog{metadata(9, 1, 5, 2), metadata(8, 3, 5, 2), metadata(9, 4, 5, 6)},
			"[the replicated maps on c versus a and b]"},
		"all differ": {[][]AppliedLog{metadata(9, 1, 5, 2), metadata(9, 3, 5, 2), metadata(9, 4, 5, 6)},
			"[the replicated maps on a versus b versus c]"},
		"two groups": {
			[][]AppliedLog{metadata(9, 1), append(metadata(9, 2), appliedLog(4, 7, 3, 1)...), appliedLog(4, 7, 3, 2)},
			"[the replicated maps on a versus b partition 3 on b versus c]"},
	} {
		t.Run(name, func(t *testing.T) {
			var members []*member
			for i, logs := range c.logs {
				m := &member{logs: logs}
				m.NodeID, m.Mismatches = string(rune('a'+i)), []Checksum{{Group: 30, Hash: uint64(i)}} // stale
				members = append(members, m)
			}
			compareLogs(members)
			wantDivergences(t, members, c.want)
		})
	}
}

func wantDivergences(t *testing.T, members []*member, want string) {
	t.Helper()
	var rows []Row
	for _, m := range members {
		rows = append(rows, m.Row)
	}
	if got := fmt.Sprint(Divergences(rows)); got != want {
		t.Errorf("the divergences are %s, want %s", got, want)
	}
}

func TestDivergenceStandsUntilItIsRefuted(t *testing.T) {
	const stands = "[partition 0 on b versus a and c]"
	log := func(pairs ...uint64) []AppliedLog { return appliedLog(1, 1, pairs...) }
	for name, c := range map[string]struct {
		a, b, c []AppliedLog // the reports that follow a mismatch at index 9
		want    string
	}{
		"write between the reports": {log(10, 4, 5, 2), log(9, 3, 5, 2), log(10, 4, 5, 2), stands},
		"new leader lacks reports":  {log(9, 1, 5, 2), nil, nil, stands},
		"snapshot has repaired it":  {log(11, 5, 10, 4), log(10, 4), log(10, 4), "[]"},
		"replica has moved":         {log(10, 4), appliedLog(0, 1, 20, 1), log(10, 4), "[]"},
		"partition has restarted":   {appliedLog(1, 2, 3, 7), appliedLog(1, 2, 2, 6), appliedLog(1, 2, 3, 7), "[]"},
	} {
		t.Run(name, func(t *testing.T) {
			members := []*member{{logs: log(9, 1, 5, 2)}, {logs: log(9, 3, 5, 2)}, {logs: log(9, 1, 5, 2)}}
			for i, m := range members {
				m.NodeID = string(rune('a' + i))
			}
			compareLogs(members)
			wantDivergences(t, members, stands)
			for i, logs := range [][]AppliedLog{c.a, c.b, c.c} {
				members[i].logs = logs
			}
			compareLogs(members)
			wantDivergences(t, members, c.want)
		})
	}
}

func TestReportedCheckpointsAreBounded(t *testing.T) {
	logs := make([]AppliedLog, 100)
	logs[0].Checkpoints = make([]Checkpoint, 100)
	b, err := value.Marshal(&Report{Stats: &Stats{Logs: logs}})
	if err != nil {
		t.Fatal(err)
	}
	var r Report
	if err := decode(b, &r); err != nil {
		t.Fatal(err)
	}
	logs = r.Stats.Logs
	if len(logs) != MaxPartitions+1 || len(logs[0].Checkpoints) != fsm.MaxCheckpoints {
		t.Errorf("the report has %d logs, the first with %d checkpoints; want %d and %d",
			len(logs), len(logs[0].Checkpoints), MaxPartitions+1, fsm.MaxCheckpoints)
	}
}
