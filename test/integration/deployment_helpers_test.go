package integration

// This file simulates a Kubernetes Deployment in virtual time: pods with their own addresses, a headless Service behind
// a caching DNS server, probes, rolling updates, and users who send requests to the ready pods.

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/admin"
	"github.com/inelpandzic/imdgo/imdgotest"
)

const (
	dnsCacheTime    = 30 * time.Second // CoreDNS's default
	preStopTime     = 5 * time.Second
	requestInterval = 250 * time.Millisecond
)

// A manifest describes a Deployment with a maxSurge of 1 and a maxUnavailable of 0, and its service.
type manifest struct {
	replicas     int
	minInstances int           // see imdgo.WithMinInstances
	minReady     time.Duration // minReadySeconds
	skipsClose   bool          // the service exits on SIGTERM without Close
	secret       string        // that of new pods

	// mayLoseSessions opens the sessions without NoEviction, so the probes pass after two minutes without a leader.
	mayLoseSessions bool
}

// A kubePod is a pod of a kubeDeployment, whose mutex guards the fields that change.
type kubePod struct {
	ip      string
	secret  string
	created time.Time
	broken  bool // its service never becomes ready, whatever the cache does

	container   *container // nil while it is down
	readySince  time.Time  // zero while it receives no requests
	terminating bool
	deleted     bool
}

// A container is one process of a pod.
type container struct {
	cache    *imdgo.Cache
	products *imdgo.Map[int, int]
	sessions *imdgo.Map[int, int]
	log      *lockedBuffer // its warnings and errors
}

// A kubeDeployment runs the pods of a manifest. It must run in a synctest bubble.
type kubeDeployment struct {
	manifest
	t       *testing.T
	network *imdgotest.Net
	stop    chan struct{}
	running sync.WaitGroup

	mu           sync.Mutex // guards the fields below
	pods         []*kubePod // the oldest first
	rand         *rand.Rand
	answer       []netip.Addr // the cached DNS response
	answerExpiry time.Time
	requests     int
	logins       []int         // the acknowledged sessions
	lastLogin    time.Time     // when one was last acknowledged
	longestPause time.Duration // between two logins
}

// applyManifest creates the pods, and starts to send requests.
func applyManifest(t *testing.T, m manifest) *kubeDeployment {
	d := &kubeDeployment{manifest: m, t: t, network: imdgotest.NewNet(), stop: make(chan struct{}),
		rand: rand.New(rand.NewPCG(1, 1))}
	t.Cleanup(func() {
		close(d.stop)
		synctest.Wait() // for containers that are just starting
		for _, p := range d.list(func(*kubePod) bool { return true }) {
			d.kill(p)
		}
		d.running.Wait()
		ok(t, d.network.Close())
	})
	for range m.replicas {
		d.create()
	}
	d.running.Go(func() {
		for d.sleep(requestInterval) {
			d.running.Go(d.request)
		}
	})
	return d
}

// runManifest returns a deployment whose pods are ready, and hold some sessions.
func runManifest(t *testing.T, m manifest) *kubeDeployment {
	t.Helper()
	d := applyManifest(t, m)
	d.awaitReady(m.replicas, time.Minute)
	time.Sleep(2 * time.Second)
	return d
}

func (d *kubeDeployment) locked(f func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	f()
}

// sleep reports whether the test is still running after the given time.
func (d *kubeDeployment) sleep(duration time.Duration) bool {
	select {
	case <-d.stop:
		return false
	case <-time.After(duration):
		return true
	}
}

func (d *kubeDeployment) list(match func(*kubePod) bool) []*kubePod {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(d.pods), func(p *kubePod) bool { return p.deleted || !match(p) })
}

func (d *kubeDeployment) live() []*kubePod {
	return d.list(func(p *kubePod) bool { return !p.terminating })
}

// ready returns the containers that receive requests.
func (d *kubeDeployment) ready() (ready []*container) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, p := range d.pods {
		if !p.readySince.IsZero() {
			ready = append(ready, p.container)
		}
	}
	return ready
}

func (d *kubeDeployment) containerOf(p *kubePod) *container {
	d.mu.Lock()
	defer d.mu.Unlock()
	return p.container
}

// LookupNetIP lists every pod that is a second old, ready or not, and caches the response.
func (d *kubeDeployment) LookupNetIP(context.Context, string, string) ([]netip.Addr, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !time.Now().Before(d.answerExpiry) {
		d.answer = nil
		d.answerExpiry = time.Now().Add(dnsCacheTime)
		for _, p := range d.pods {
			if !p.deleted && time.Since(p.created) >= time.Second {
				d.answer = append(d.answer, netip.MustParseAddr(p.ip))
			}
		}
	}
	return slices.Clone(d.answer), nil
}

func (d *kubeDeployment) LookupSRV(context.Context, string, string, string) (string, []*net.SRV, error) {
	return "", nil, &net.DNSError{Err: "no such host", IsNotFound: true}
}

// create adds a pod, whose container starts two to three seconds later.
func (d *kubeDeployment) create() *kubePod {
	d.mu.Lock()
	defer d.mu.Unlock()
	p := &kubePod{ip: fmt.Sprintf("10.0.%d.%d", d.rand.IntN(200), len(d.pods)+1), created: time.Now()}
	p.secret = d.secret
	d.pods = append(d.pods, p)
	d.startAfter(p, 2*time.Second+time.Duration(d.rand.IntN(1000))*time.Millisecond)
	return p
}

// startAfter starts a pod's container after a delay.
func (d *kubeDeployment) startAfter(p *kubePod, delay time.Duration) {
	d.running.Go(func() {
		if d.sleep(delay) {
			d.probe(p, d.start(p))
		}
	})
}

func (d *kubeDeployment) start(p *kubePod) *container {
	d.network.Revive(p.ip)
	c := &container{log: new(lockedBuffer)}
	security := imdgo.WithInsecure()
	if p.secret != "" {
		security = imdgo.WithSecret(p.secret)
	}
	var err error
	c.cache, err = imdgo.New(imdgo.WithMembers("dns:shop-cache"), imdgo.WithResolver(d),
		imdgo.WithMinInstances(d.minInstances), imdgo.WithClusterName("shop"), imdgo.WithMemoryBytes(16<<20),
		imdgo.WithBindAddr(p.ip+":6701"), imdgo.WithNetwork(d.network.Node(p.ip)), security,
		imdgo.WithLogger(slog.New(slog.NewTextHandler(c.log, &slog.HandlerOptions{Level: slog.LevelWarn}))))
	ok(d.t, err)
	c.products = open[int, int](d.t, c.cache, "products", imdgo.TTL(time.Hour))
	policy := imdgo.NoEviction
	if d.mayLoseSessions {
		policy = imdgo.S3FIFO
	}
	c.sessions = open[int, int](d.t, c.cache, "sessions", imdgo.TTL(24*time.Hour), imdgo.WaitForAll(), policy)
	d.locked(func() { p.container = c })
	return c
}

// probe runs the startup probe of a container, and then its readiness probe, until it exits.
func (d *kubeDeployment) probe(p *kubePod, c *container) {
	probes := admin.Handler(c.cache)
	passes := func(path string) bool {
		w := httptest.NewRecorder()
		probes.ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
		return w.Code == http.StatusOK
	}
	hasStarted := false
	failures := 0
	for period := time.Second; d.sleep(period) && d.containerOf(p) == c; {
		hasStarted = hasStarted || passes("/startupz")
		failures++
		if hasStarted && passes("/readyz") {
			failures = 0
			period = 5 * time.Second
		}
		d.locked(func() {
			switch {
			case p.container != c || p.terminating || p.broken:
			case failures == 0 && p.readySince.IsZero():
				p.readySince = time.Now()
			case failures >= 3:
				p.readySince = time.Time{}
			}
		})
	}
}

// kill ends a pod's process as SIGKILL does. Its port then refuses connections.
func (d *kubeDeployment) kill(p *kubePod) {
	d.network.Kill(p.ip)
	d.mu.Lock()
	defer d.mu.Unlock()
	if c := p.container; c != nil {
		d.running.Go(func() { _ = c.cache.Close() }) // without a network, this only stops its goroutines
	}
	p.container = nil
	p.readySince = time.Time{}
}

// crash kills a pod's process, which restarts two seconds later.
func (d *kubeDeployment) crash(p *kubePod) {
	d.kill(p)
	d.startAfter(p, 2*time.Second)
}

// terminate starts to delete a pod. Its address drops packets a second after its process has exited.
func (d *kubeDeployment) terminate(p *kubePod) {
	d.locked(func() {
		p.terminating = true
		p.readySince = time.Time{}
	})
	d.running.Go(func() {
		d.sleep(preStopTime)
		if c := d.containerOf(p); c != nil && !d.skipsClose {
			_ = c.cache.Close() // the process exits anyway
		}
		d.kill(p)
		d.sleep(time.Second)
		d.network.Isolate(p.ip)
		d.locked(func() { p.deleted = true })
	})
}

// rollOut replaces all pods. Like Kubernetes, it does not wait for those that are terminating.
func (d *kubeDeployment) rollOut() {
	d.t.Helper()
	for _, old := range d.live() {
		d.create()
		d.awaitReady(d.replicas+1, 10*time.Minute)
		time.Sleep(d.minReady)
		d.terminate(old)
	}
}

// awaitReady waits until n pods are ready.
func (d *kubeDeployment) awaitReady(n int, limit time.Duration) {
	d.t.Helper()
	for start := time.Now(); len(d.ready()) < n; time.Sleep(time.Second) {
		if time.Since(start) > limit {
			d.t.Fatalf("%d of %d pods are ready after %v:\n%s", len(d.ready()), n, limit, d.logs())
		}
	}
}

// logs returns the warnings and errors of the running containers.
func (d *kubeDeployment) logs() string {
	var all strings.Builder
	for _, p := range d.live() {
		if c := d.containerOf(p); c != nil {
			all.WriteString(c.log.String())
		}
	}
	return all.String()
}

// request reads a product on one of the ready pods, and logs a user in.
func (d *kubeDeployment) request() {
	ready := d.ready()
	if len(ready) == 0 {
		return
	}
	var id int
	d.locked(func() {
		d.requests++
		id = d.requests
	})
	c := ready[id%len(ready)]
	_, err := c.products.GetOrLoad(ctx, id%10, func(_ context.Context, key int) (int, error) { return key, nil })
	if err != nil && slices.Contains(d.ready(), c) {
		d.t.Errorf("GetOrLoad on a ready pod: %v", err)
	}
	err = c.sessions.Set(ctx, id, 1)
	if err != nil {
		return // see wantWritePause
	}
	d.locked(func() {
		if len(d.logins) > 0 {
			d.longestPause = max(d.longestPause, time.Since(d.lastLogin))
		}
		d.logins = append(d.logins, id)
		d.lastLogin = time.Now()
	})
}

// wantWritePause checks the longest time without a successful write.
func (d *kubeDeployment) wantWritePause(limit time.Duration) {
	d.t.Helper()
	d.mu.Lock()
	defer d.mu.Unlock()
	atMost(d.t, "longest pause of writes", max(d.longestPause, time.Since(d.lastLogin)), limit)
}

// lostSessions returns the number of acknowledged sessions that some ready pod lacks.
func (d *kubeDeployment) lostSessions() (lost int) {
	var logins []int
	d.locked(func() { logins = d.logins })
	ready := d.ready()
	for _, id := range logins {
		lacks := func(c *container) bool {
			_, found := c.sessions.Get(id)
			return !found
		}
		if slices.ContainsFunc(ready, lacks) {
			lost++
		}
	}
	return lost
}

// wantHealed waits until all replicas are ready, and checks that they hold all sessions, and how long writes paused.
func (d *kubeDeployment) wantHealed(maxPause time.Duration) {
	d.t.Helper()
	d.awaitReady(d.replicas, 3*time.Minute)
	time.Sleep(min(maxPause, recoveryPause) + time.Second) // for further requests
	d.wantWritePause(maxPause)
	for _, c := range d.ready() {
		ok(d.t, c.sessions.Set(ctx, 0, 1))
	}
	atMost(d.t, "lost sessions", d.lostSessions(), 0)
}
