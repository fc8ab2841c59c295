package demo

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"
)

// This file shows the bug of local caches, and its fix.

const (
	product  = "tea"
	oldPrice = "$3"
	newPrice = "$4"
	// maxTrials limits how often a busy machine may repeat the trial of imdgo.
	maxTrials = 10
	// invalidateTimeout is how long Invalidate waits for the other nodes.
	invalidateTimeout = time.Second
)

// PriceRequest is a request to read or change the price.
type PriceRequest struct {
	Database string // the URL of a [database]
	Price    string // only for a change
}

func (r PriceRequest) query(ctx context.Context, _ string) (string, error) {
	return callDatabase(ctx, http.MethodGet, r.Database, "")
}

func (r PriceRequest) update(ctx context.Context) error {
	_, err := callDatabase(ctx, http.MethodPut, r.Database, r.Price)
	return err
}

// ReadPlain returns the price, which it caches in a plain map.
func (n *Node) ReadPlain(r PriceRequest, price *string) (err error) {
	if cached, ok := n.plainPrices.Load(product); ok {
		*price = cached.(string)
		return nil
	}
	*price, err = r.query(context.Background(), product)
	if err != nil {
		return err
	}
	n.plainPrices.Store(product, *price)
	return nil
}

// ChangePlain changes the price, and removes it from the only plain map that this process can reach.
func (n *Node) ChangePlain(r PriceRequest, _ *int) error {
	if err := r.update(context.Background()); err != nil {
		return err
	}
	n.plainPrices.Delete(product)
	return nil
}

// ReadShared returns the price, which it caches in imdgo.
func (n *Node) ReadShared(r PriceRequest, price *string) (err error) {
	*price, err = n.prices.GetOrLoad(context.Background(), product, r.query)
	return err
}

// ChangeShared changes the price, and removes it from all nodes.
func (n *Node) ChangeShared(r PriceRequest, _ *int) error {
	if err := r.update(context.Background()); err != nil {
		return err
	}
	return n.prices.Invalidate(context.Background(), product)
}

// A round is one read of the price on all nodes at once.
type round struct {
	prices  []string // by node
	queries int
	took    time.Duration
}

// count returns the number of nodes that served price.
func (r round) count(price string) (n int) {
	for _, p := range r.prices {
		if p == price {
			n++
		}
	}
	return n
}

// A trial is a round, a change of the price on the first node, and another round.
type trial struct {
	before, after round
	changeTook    time.Duration
}

func (t trial) queries() int { return t.before.queries + t.after.queries }

// showsBug reports whether every node ran its own query, and only the first one saw the change.
func (t trial) showsBug() bool {
	return slices.Equal(t.before.prices, []string{oldPrice, oldPrice, oldPrice}) && t.before.queries == 3 &&
		slices.Equal(t.after.prices, []string{newPrice, oldPrice, oldPrice}) && t.after.queries == 1
}

// isFresh reports whether every node served the current price in both rounds.
func (t trial) isFresh() bool {
	return t.before.count(oldPrice) == len(t.before.prices) && t.after.count(newPrice) == len(t.after.prices)
}

// showsFix reports whether the nodes served the current price, and shared one query per round.
func (t trial) showsFix() bool { return t.isFresh() && t.before.queries == 1 && t.after.queries == 1 }

// hasStalled reports whether the trial failed because the machine outlasted one of imdgo's waits. Invalidate then
// returns early, and a node runs its own query after it has waited for at least the time of another.
func (t trial) hasStalled() bool {
	if !t.isFresh() {
		return t.changeTook >= invalidateTimeout
	}
	return !t.showsFix() && max(t.before.took, t.after.took) >= 2*queryTime
}

// changePrice caches a price in plain maps and then in imdgo, and shows what the nodes serve when it changes.
func (d *demo) changePrice() {
	fmt.Fprintf(d.out, "\n1. The processes cache a price of %s, until %s changes it to %s.\n", oldPrice,
		d.nodes[0].name, newPrice)
	fmt.Fprintf(d.out, "   Their database takes %d ms, and counts its queries.\n", queryTime.Milliseconds())
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		d.abort("Starting the database: %v", err)
	}
	db := new(database)
	server := &http.Server{Handler: db, ReadHeaderTimeout: checkTimeout}
	var serving sync.WaitGroup
	defer serving.Wait()
	defer server.Close()
	serving.Go(func() { _ = server.Serve(listener) }) // if it fails, so do the nodes' queries
	url := "http://" + listener.Addr().String()

	plain := d.runTrial("ReadPlain", "ChangePlain", db, url)
	shared := d.runTrial("ReadShared", "ChangeShared", db, url)
	trials := 1
	for ; shared.hasStalled() && trials < maxTrials; trials++ {
		shared = d.runTrial("ReadShared", "ChangeShared", db, url)
	}
	d.reportTrials(plain, shared)
	if trials > 1 {
		fmt.Fprintf(d.out, "   The machine stalled, so imdgo's trial ran %d times.\n", trials)
	}
}

// runTrial runs a trial with the given methods of Node.
func (d *demo) runTrial(read, change string, db *database, url string) (t trial) {
	d.call(d.nodes[0], change, PriceRequest{url, oldPrice}, new(int))
	d.waitReady()
	t.before = d.readPrice(read, db, url)
	start := time.Now()
	d.call(d.nodes[0], change, PriceRequest{url, newPrice}, new(int))
	t.changeTook = time.Since(start)
	t.after = d.readPrice(read, db, url) // without waiting for the other nodes
	return t
}

// readPrice runs a round with the given method of Node.
func (d *demo) readPrice(read string, db *database, url string) round {
	prices := make([]string, len(d.nodes))
	start := time.Now()
	var readers sync.WaitGroup
	for i, p := range d.nodes {
		readers.Go(func() { d.call(p, read, PriceRequest{Database: url}, &prices[i]) })
	}
	readers.Wait()
	return round{prices: prices, queries: db.takeQueries(), took: time.Since(start)}
}

// reportTrials prints both trials in a table, and checks them.
func (d *demo) reportTrials(plain, shared trial) {
	const row = "   %-12s%-9s%-11s%-11s%-11s%v\n"
	printRound := func(cache, when, current string, r round) {
		served := slices.Clone(r.prices)
		for i, price := range served {
			if price != current {
				served[i] += " STALE"
			}
		}
		fmt.Fprintf(d.out, row, cache, when, served[0], served[1], served[2], r.queries)
	}
	fmt.Fprintf(d.out, row, "", "", d.nodes[0].name, d.nodes[1].name, d.nodes[2].name, "queries")
	printRound("plain maps", "before", oldPrice, plain.before)
	printRound("", "after", newPrice, plain.after)
	printRound("imdgo", "before", oldPrice, shared.before)
	printRound("", "after", newPrice, shared.after)
	const verdict = "%s: %d of %d serve the old price, after %d queries."
	d.check(plain.showsBug(), verdict, "Plain maps", plain.after.count(oldPrice), len(d.nodes), plain.queries())
	d.check(shared.showsFix(), verdict, "GetOrLoad and Invalidate", shared.after.count(oldPrice), len(d.nodes),
		shared.queries())
}
