package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"

	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// identity is the content of the file "identity". If Cluster is empty, all other files in the directory are
// obsolete, except for the partition files if RetainsPartitions is set.
//
// Every release must be able to verify a file written by a later one, so new fields must stay out of the
// checksum, and existing fields must not change type.
type identity struct {
	ProtocolVersion uint8    `json:"protocolVersion"`   // the highest version used by any file in the directory
	Release         string   `json:"release,omitempty"` // the release that raised ProtocolVersion
	Name            string   `json:"name"`              // the node's advertised address
	Incarnation     string   `json:"incarnation"`
	Cluster         string   `json:"cluster,omitempty"`     // empty if the node belongs to no cluster
	ClusterName     string   `json:"clusterName,omitempty"` // empty for the default name
	Replaced        []string `json:"replaced,omitempty"`    // predecessors of Cluster; see Dir.Replaced
	// SplitBrain lists the clusters that were created to replace Cluster while it was in fact still running.
	SplitBrain        []string `json:"splitBrain,omitempty"`
	Moving            bool     `json:"moving,omitempty"`            // Dir.Replace has yet to move the files in "next"
	RetainsPartitions bool     `json:"retainsPartitions,omitempty"` // partition files are valid even without a cluster
	Checksum          string   `json:"checksum"`                    // covers the fields above
}

func newIdentity(addr string, incarnation transport.Incarnation, cluster transport.ClusterID) identity {
	id := identity{ProtocolVersion: protocol.First, Name: addr, Incarnation: incarnation.String()}
	if cluster != 0 {
		id.Cluster = cluster.String()
	}
	return id
}

// computeChecksum returns the checksum of the other fields. Without a checksum, a corrupt byte could make
// the cluster field appear empty, and the node would consider the directory unused and erase it.
func (id identity) computeChecksum() string {
	text := fmt.Sprintf("%d %q %q %q %q %q %q %q %t %t", id.ProtocolVersion, id.Release, id.Name, id.Incarnation,
		id.Cluster, id.ClusterName, id.Replaced, id.SplitBrain, id.Moving, id.RetainsPartitions)
	return fmt.Sprintf("%08x", crc32.ChecksumIEEE([]byte(text)))
}

// parse validates id and returns its incarnation and cluster.
func (id identity) parse() (incarnation transport.Incarnation, cluster transport.ClusterID, err error) {
	if id.ProtocolVersion < protocol.First {
		return 0, 0, fmt.Errorf("invalid protocol version %d", id.ProtocolVersion)
	}
	incarnation, err = transport.ParseIncarnation(id.Incarnation)
	if err != nil {
		return 0, 0, err
	}
	var clusterID transport.Incarnation
	if id.Cluster != "" {
		clusterID, err = transport.ParseIncarnation(id.Cluster) // both use the same format
	}
	isZero := incarnation == 0 || (clusterID == 0 && id.Cluster != "")
	if err == nil && isZero {
		err = errors.New("incarnation or cluster ID is zero")
	}
	return incarnation, transport.ClusterID(clusterID), err
}

// parseClusters is the inverse of formatClusters.
func parseClusters(texts []string) (clusters []transport.ClusterID, err error) {
	for _, text := range texts {
		id, err := transport.ParseIncarnation(text) // both use the same format
		if err != nil {
			return nil, err
		}
		clusters = append(clusters, transport.ClusterID(id))
	}
	return clusters, nil
}

func formatClusters(clusters []transport.ClusterID) (texts []string) {
	for _, c := range clusters {
		texts = append(texts, c.String())
	}
	return texts
}

// readIdentity reads and verifies an identity file. If the file does not exist, the error wraps
// fs.ErrNotExist.
func readIdentity(path string) (identity, error) {
	var id identity
	b, err := os.ReadFile(path)
	if err != nil {
		return id, err
	}
	if err := json.Unmarshal(b, &id); err != nil {
		return id, fmt.Errorf("%s: %w: %w", path, ErrCorrupt, err)
	}
	if _, _, err := id.parse(); err != nil {
		return id, fmt.Errorf("%s: %w: %w", path, ErrCorrupt, err)
	}
	if id.Checksum != id.computeChecksum() {
		return id, fmt.Errorf("%s: %w: checksum %q, want %q", path, ErrCorrupt, id.Checksum, id.computeChecksum())
	}
	return id, nil
}

// write atomically and durably replaces the identity file at path.
func (id identity) write(path string) error {
	id.Checksum = id.computeChecksum()
	b, err := json.MarshalIndent(id, "", "\t")
	if err != nil {
		return err
	}
	next := path + ".next"
	if err := writeSynced(next, append(b, '\n')); err != nil {
		return err
	}
	if err := os.Rename(next, path); err != nil {
		return err
	}
	return Sync(filepath.Dir(path))
}

func writeSynced(path string, b []byte) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(b)
	return errors.Join(err, f.Sync(), f.Close())
}
