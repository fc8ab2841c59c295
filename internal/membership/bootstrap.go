package membership

import (
	"context"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/membership/quorum"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// candidate is a node that may become an initial voter of a new cluster. It is unrelated to the candidate
// of a Raft election.
type candidate struct {
	Header
	VoterInfo
}

func (r *StatusResponse) candidate() candidate { return candidate{r.Header, r.VoterInfo} }

func candidatesOf(statuses []StatusResponse) []candidate {
	candidates := make([]candidate, len(statuses))
	for i := range statuses {
		candidates[i] = statuses[i].candidate()
	}
	return candidates
}

// minInitialVoters is the minimum number of voters in the initial configuration, provided that enough nodes
// have promised. If the bootstrapper were the only voter, it could elect itself even after the other nodes
// had given up on it and bootstrapped another cluster.
const minInitialVoters = 2

// collectPromises returns the candidates that promised. contested reports whether another candidate is
// collecting promises too.
func (js *joinedState) collectPromises(ctx context.Context, candidates []candidate,
	attempt Attempt) (agreed []candidate, contested bool) {
	q := PromiseRequest{Attempt: attempt}
	for _, c := range candidates {
		q.Recipients = append(q.Recipients, c.Incarnation)
	}
	for i, r := range callAll(ctx, js.peers, idsOf(candidates), methodPromise, q) {
		if r.Granted && r.Incarnation == candidates[i].Incarnation {
			agreed = append(agreed, candidate{r.Header, r.VoterInfo})
		} else if r.Reason != "" {
			contested = contested || r.Bootstrapping
			js.cfg.Log.Debug("peer rejected bootstrap request", "node", candidates[i].Name, "reason", r.Reason)
		}
	}
	return agreed, contested
}

// initialConfiguration returns the initial configuration for a cluster of self and the nodes that have
// agreed.
func (js *joinedState) initialConfiguration(self raft.Server, agreed []candidate) []raft.Server {
	all := []quorum.Member{{ID: string(self.ID), Zone: js.cfg.Zone, IsVoter: true, MayVote: true, Available: true}}
	servers := []raft.Server{self}
	for _, r := range agreed {
		s := raft.Server{
			ID:       raft.ServerID(transport.Address(r.Name, r.Incarnation)),
			Address:  transport.Address(r.Name, r.Incarnation),
			Suffrage: raft.Nonvoter,
		}
		servers = append(servers, s)
		all = append(all, quorum.Member{ID: string(s.ID), Zone: r.Zone, MayVote: true, Available: true})
	}
	for range max(js.cfg.MaxVoters, minInitialVoters) - 1 {
		next, ok := quorum.VoterPolicy{}.Candidate(all)
		if !ok {
			break
		}
		i := slices.IndexFunc(all, func(m quorum.Member) bool { return m.ID == next.ID })
		all[i].IsVoter, servers[i].Suffrage = true, raft.Voter
	}
	return servers
}
