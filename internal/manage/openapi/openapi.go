// Package openapi defines the messages of the management API. Package admin encodes the responses, and the
// imdgo command decodes them. admin/openapi.json describes them for other clients.
package openapi

import "time"

// Status describes the cluster, as this node sees it.
type Status struct {
	// Health is ok, warning or critical. Headline summarizes it, and Advice recommends an action.
	Health      string `json:"health"`
	Headline    string `json:"headline"`
	Advice      string `json:"advice"`
	ClusterName string `json:"cluster_name"`
	NodeID      string `json:"node_id"`
	Role        string `json:"role"`
	Leader      string `json:"leader"`
	Term        uint64 `json:"term"`
	Voters      int    `json:"voters"`
	NonVoters   int    `json:"non_voters"`
	Unreachable int    `json:"unreachable"`
	Problems    int    `json:"problems"`
	Entries     int    `json:"entries"`
	Maps        int    `json:"maps"`
	// UsedBytes is the cache's memory usage on this node, and BudgetBytes is its limit. BudgetNodeID is the
	// member whose memory budget determines that limit.
	UsedBytes    int64  `json:"used_bytes"`
	BudgetBytes  int64  `json:"budget_bytes"`
	BudgetNodeID string `json:"budget_node_id"`
	// EntryBytes is the size of all entries in replicated maps, and EntryBudgetBytes its limit.
	EntryBytes       int64     `json:"entry_bytes"`
	EntryBudgetBytes int64     `json:"entry_budget_bytes"`
	AppliedIndex     uint64    `json:"applied_index,string"`
	Version          string    `json:"version"`
	GoVersion        string    `json:"go_version"`
	StartedAt        time.Time `json:"started_at"`
	Time             time.Time `json:"time"`
	// Access is the role of the client: read, write or admin.
	Access       string `json:"access"`
	ReadOnly     bool   `json:"read_only"`
	ValuesHidden bool   `json:"values_hidden"`
}

// Member is a member of the cluster.
type Member struct {
	NodeID string `json:"node_id"`
	// Name is a short display name, such as cache-1.
	Name             string    `json:"name"`
	Address          string    `json:"address"`
	Role             string    `json:"role"`
	State            string    `json:"state"` // empty if the member is active or does not respond
	LastSeen         time.Time `json:"last_seen"`
	LastSeenAge      float64   `json:"last_seen_age_seconds"` // seconds since LastSeen
	LagSeconds       float64   `json:"lag_seconds"`
	LagEntries       uint64    `json:"lag_entries"`
	EntryBudgetBytes int64     `json:"entry_budget_bytes"`
	UsedBytes        int64     `json:"used_bytes"`
	BudgetBytes      int64     `json:"budget_bytes"` // the limit for UsedBytes; 0 if unknown
	Durable          bool      `json:"durable"`      // the member has a data directory
	ClockOffset      float64   `json:"clock_offset_seconds"`
	Version          string    `json:"version"`
	Release          string    `json:"release"` // names the release of the member's program; empty if unknown
	// Error explains why the member is unreachable, or is empty.
	Error string `json:"error"`
	// SafeToStop reports whether the member can be stopped now. If not, StopBlocker gives the reason.
	SafeToStop  bool   `json:"safe_to_stop"`
	StopBlocker string `json:"stop_blocker"`
	// LostIfRemoved lists the partitions that restart empty if the member is removed while it is unreachable.
	LostIfRemoved []int `json:"partitions_lost_if_removed"`
}

// Partition is a partition of the partitioned maps.
type Partition struct {
	ID              int        `json:"id"`
	Leader          string     `json:"leader"`
	Holders         []string   `json:"holders"`  // the members to which the partition is assigned
	Replicas        []string   `json:"replicas"` // those that had it at the leader's last contact
	DesiredReplicas int        `json:"desired_replicas"`
	Entries         int        `json:"entries"`
	Bytes           int64      `json:"bytes"`
	LossCount       int        `json:"loss_count"`
	LostAt          *time.Time `json:"lost_at"`
}

// Problem describes a condition that needs an operator's attention.
type Problem struct {
	Name    string `json:"name"`
	Title   string `json:"title"`
	Subject string `json:"subject"`
	NodeID  string `json:"node_id"`
	Text    string `json:"text"`
	Severe  bool   `json:"severe"`
}

// ReplicaHash is the hash of one replica in a comparison.
type ReplicaHash struct {
	NodeID    string `json:"node_id"`
	Partition *int   `json:"partition"` // null: all replicated maps
	Index     string `json:"index"`
	Hash      string `json:"hash"`
}

// Event is an entry in the cluster's event log.
type Event struct {
	NodeID  string            `json:"node_id"`
	Time    time.Time         `json:"time"`
	Level   string            `json:"level"`
	Name    string            `json:"name"`
	Text    string            `json:"text"`
	Details map[string]string `json:"details"`
}

// Series is a time series. Its points are stored as parallel arrays, which takes a third of the space of an
// array of objects.
type Series struct {
	Name       string    `json:"name"`
	Scope      string    `json:"scope"`
	Timestamps []int64   `json:"timestamps"` // in seconds since 1970
	Min        []float64 `json:"min"`
	Mean       []float64 `json:"mean"`
	Max        []float64 `json:"max"`
}

// Map describes a map and its options. Zero means that an option is not set.
type Map struct {
	Name          string `json:"name"`
	NameEscaped   string `json:"name_escaped,omitempty"` // set if Escape changes the name
	KeyType       string `json:"key_type"`
	ValueEncoding string `json:"value_encoding"`
	Partitioned   bool   `json:"partitioned"`
	Invalidation  bool   `json:"invalidation"`
	Entries       int    `json:"entries"`
	Bytes         int64  `json:"bytes"`
	TTL           int64  `json:"ttl_ms"`
	MaxIdle       int64  `json:"max_idle_ms"`
	RefreshAfter  int64  `json:"refresh_after_ms"`
	MaxEntries    int64  `json:"max_entries"`
	MaxBytes      int64  `json:"max_bytes"`
	Policy        string `json:"policy"`
	Hits          uint64 `json:"hits"`
	Misses        uint64 `json:"misses"`
	Evictions     uint64 `json:"evictions"`
	Expirations   uint64 `json:"expirations"`
}
