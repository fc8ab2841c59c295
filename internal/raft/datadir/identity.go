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

// identity is the content of the file "identity". If it names no cluster, nothing else in
// the directory counts, apart from the files that Keeps names.
//
// Every release must be able to check the file of a later one. So a new field stays out of the
// checksum, and no field changes its type.
type identity struct {
	Level       uint8    `json:"protocolVersion"`   // the highest one of any file in the directory
	Release     string   `json:"release,omitempty"` // that has raised Level
	Name        string   `json:"name"`
	Incarnation string   `json:"incarnation"`
	Cluster     string   `json:"cluster,omitempty"`     // empty: none yet, or none any more
	ClusterName string   `json:"clusterName,omitempty"` // empty: the default
	Replaced    []string `json:"replaced,omitempty"`    // the clusters that this one has replaced
	// the clusters that have replaced this one, although it has gone on
	Rivals   []string `json:"splitBrain,omitempty"`
	Moving   bool     `json:"moving,omitempty"`            // the files in the directory "next" count
	Keeps    bool     `json:"retainsPartitions,omitempty"` // their files count, even without a cluster
	Checksum string   `json:"checksum"`                    // of the fields above
}

func newIdentity(name string, incarnation transport.Incarnation, cluster transport.ClusterID) identity {
	id := identity{Level: protocol.First, Name: name, Incarnation: incarnation.String()}
	if cluster != 0 {
		id.Cluster = cluster.String()
	}
	return id
}

// sum returns the checksum. Without it, a damaged byte could hide the cluster, and the node
// would take the directory for unused and empty it.
func (id identity) sum() string {
	text := fmt.Sprintf("%d %q %q %q %q %q %q %q %t %t", id.Level, id.Release, id.Name, id.Incarnation, id.Cluster,
		id.ClusterName, id.Replaced, id.Rivals, id.Moving, id.Keeps)
	return fmt.Sprintf("%08x", crc32.ChecksumIEEE([]byte(text)))
}

// parse returns the numbers that the text stands for.
func (id identity) parse() (incarnation transport.Incarnation, cluster transport.ClusterID, err error) {
	if id.Level < protocol.First {
		return 0, 0, fmt.Errorf("invalid protocol version %d", id.Level)
	}
	if incarnation, err = transport.ParseIncarnation(id.Incarnation); err != nil {
		return 0, 0, err
	}
	var number transport.Incarnation
	if id.Cluster != "" {
		number, err = transport.ParseIncarnation(id.Cluster) // both are written in the same way
	}
	if err == nil && (incarnation == 0 || number == 0 && id.Cluster != "") {
		err = errors.New("an incarnation or a cluster of 0")
	}
	return incarnation, transport.ClusterID(number), err
}

// parseClusters returns the IDs of clusters that String has written.
func parseClusters(texts []string) (clusters []transport.ClusterID, err error) {
	for _, text := range texts {
		number, err := transport.ParseIncarnation(text) // both are written in the same way
		if err != nil {
			return nil, err
		}
		clusters = append(clusters, transport.ClusterID(number))
	}
	return clusters, nil
}

func formatClusters(clusters []transport.ClusterID) (texts []string) {
	for _, c := range clusters {
		texts = append(texts, c.String())
	}
	return texts
}

// readIdentity reads a file. The error is fs.ErrNotExist if there is no such file.
func readIdentity(path string) (identity, error) {
	var id identity
	b, err := os.ReadFile(path)
	if err != nil {
		return id, err
	}
	if err := json.Unmarshal(b, &id); err != nil {
		return id, fmt.Errorf("%s: %w: %w", path, ErrDamaged, err)
	}
	if _, _, err := id.parse(); err != nil {
		return id, fmt.Errorf("%s: %w: %w", path, ErrDamaged, err)
	}
	if id.Checksum != id.sum() {
		return id, fmt.Errorf("%s: %w: checksum %q, want %q", path, ErrDamaged, id.Checksum, id.sum())
	}
	return id, nil
}

// write replaces a file. After a crash at any moment the file holds the old or the new
// identity. When write returns, the new identity is on disk.
func (id identity) write(path string) error {
	id.Checksum = id.sum()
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
