package system

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/embed"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3client"
)

var etcdSystem = System{
	Name: "etcd", Title: "etcd", Ports: 2, Open: openEtcd, Module: "go.etcd.io/etcd/server/v3", SkipReason: neverSkip,
	FailoverTimeout: 6 * time.Second,
	Description: "embedded, its in-process client, no fsync, data on an in-memory file system if available; a TTL " +
		"is a lease per entry (two proposals); a local read is a serializable one; a batch is one transaction",
}

type etcdNode struct {
	inProcess
	etcd   *embed.Etcd
	client *clientv3.Client
}

func openEtcd(p NodeConfig) (Node, error) {
	cfg := embed.NewConfig()
	cfg.Name = etcdName(p.Index)
	cfg.Dir = p.Dir
	cfg.UnsafeNoFsync = true
	cfg.LogLevel = "panic"
	cfg.LogOutputs = []string{"stderr"}
	cfg.QuotaBackendBytes = 16 << 30
	peer := url.URL{Scheme: "http", Host: p.OwnAddrs()[0]}
	client := url.URL{Scheme: "http", Host: p.OwnAddrs()[1]}
	cfg.ListenPeerUrls = []url.URL{peer}
	cfg.AdvertisePeerUrls = []url.URL{peer}
	cfg.ListenClientUrls = []url.URL{client}
	cfg.AdvertiseClientUrls = []url.URL{client}
	var members []string
	for i, addrs := range p.Addrs {
		members = append(members, fmt.Sprintf("%s=http://%s", etcdName(i), addrs[0]))
	}
	cfg.InitialCluster = strings.Join(members, ",")
	e, err := embed.StartEtcd(cfg)
	if err != nil {
		return nil, err
	}
	return &etcdNode{etcd: e, client: v3client.New(e.Server)}, nil
}

func etcdName(i int) string { return fmt.Sprintf("n%d", i) }

func (n *etcdNode) Ready(ctx context.Context) error {
	select {
	case <-n.etcd.Server.ReadyNotify():
	case err := <-n.etcd.Err():
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	return retry(ctx, func(ctx context.Context) error { return n.Set(ctx, 0, "ready", nil, 0) })
}

func (n *etcdNode) IsLeader(context.Context) (bool, error) {
	leader := n.etcd.Server.Leader()
	if leader == 0 {
		return false, errors.New("no leader")
	}
	return leader == n.etcd.Server.MemberID(), nil
}

func (n *etcdNode) Set(ctx context.Context, _ int, key string, value []byte, ttl time.Duration) error {
	opts, err := n.lease(ctx, ttl)
	if err != nil {
		return err
	}
	_, err = n.client.Put(ctx, key, string(value), opts...)
	return err
}

// lease grants a separate lease for each write, because etcd expires keys only through leases.
func (n *etcdNode) lease(ctx context.Context, ttl time.Duration) ([]clientv3.OpOption, error) {
	if ttl == 0 {
		return nil, nil
	}
	lease, err := n.client.Grant(ctx, int64(ttl/time.Second))
	if err != nil {
		return nil, err
	}
	return []clientv3.OpOption{clientv3.WithLease(lease.ID)}, nil
}

func (n *etcdNode) SetMany(ctx context.Context, _ int, keys []string, value []byte, ttl time.Duration) error {
	opts, err := n.lease(ctx, ttl)
	if err != nil {
		return err
	}
	puts := make([]clientv3.Op, len(keys))
	for i, key := range keys {
		puts[i] = clientv3.OpPut(key, string(value), opts...)
	}
	_, err = n.client.Txn(ctx).Then(puts...).Commit()
	return err
}

func (n *etcdNode) Get(ctx context.Context, _ int, key string) ([]byte, error) {
	r, err := n.client.Get(ctx, key, clientv3.WithSerializable())
	if err != nil || len(r.Kvs) == 0 {
		return nil, err
	}
	return r.Kvs[0].Value, nil
}

func (n *etcdNode) Close() error {
	_ = n.client.Close() // returns the error of its own canceled context
	n.etcd.Close()
	return nil
}
