package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"reflect"
	"slices"
	"strconv"
	"time"

	"github.com/inelpandzic/imdgo"
)

// A container's zone is UTC, and its times are local all the same.
func init() { time.Local = time.FixedZone("UTC", 0) }

// A plan is an enum that is stored by its name. An unset plan has none, and so reads back as the free one.
type plan int

const (
	unset plan = iota
	free
	pro
)

var planNames = []string{unset: "", free: "free", pro: "pro"}

func (p plan) MarshalText() ([]byte, error) { return []byte(planNames[p]), nil }

func (p *plan) UnmarshalText(text []byte) error {
	*p = max(plan(slices.Index(planNames, string(text))), free)
	return nil
}

// A rate has a text with two decimals.
type rate float64

func (r rate) MarshalText() ([]byte, error) { return fmt.Appendf(nil, "%.2f", float64(r)), nil }

func (r *rate) UnmarshalText(text []byte) error {
	f, err := strconv.ParseFloat(string(text), 64)
	*r = rate(f)
	return err
}

// A session holds the types whose stored form differs between releases.
type session struct {
	Token       string
	Local, UTC  time.Time
	Short, Long net.IP
	Peer        netip.AddrPort
	Plan, Trial plan
	Discount    rate
	Visits      int
}

// newSession returns the session of LogIn as the checkout reads it.
func newSession(token string) session {
	at := time.Unix(1_800_000_000, 5)
	return session{Token: token, Local: at, UTC: at.UTC(), Short: net.IP{192, 0, 2, 1}, Long: net.IPv4(192, 0, 2, 2),
		Peer: netip.MustParseAddrPort("198.51.100.27:44318"), Plan: pro, Trial: free, Discount: 0.01}
}

func (n *Node) sessions() (*imdgo.Map[string, session], error) {
	return imdgo.OpenMap[string, session](n.cache, "sessions", imdgo.Authoritative())
}

// LogIn stores a session.
func (n *Node) LogIn(token string, _ *bool) error {
	m, err := n.sessions()
	if err != nil {
		return err
	}
	s := newSession(token)
	s.Trial = unset
	s.Discount = 0.0125
	return m.Set(context.Background(), token, s)
}

// Visit reads and updates each session. It returns an error if one is missing or has changed its meaning.
func (n *Node) Visit(tokens []string, _ *bool) error {
	m, err := n.sessions()
	if err != nil {
		return err
	}
	for _, token := range tokens {
		_, err := m.Update(context.Background(), token, func(s session, _ bool) (session, error) {
			s.Visits++
			want := newSession(token)
			if fmt.Sprint(s) != fmt.Sprint(want.after(s.Visits)) { // neither a Location nor a length counts
				return s, fmt.Errorf("got %+v, want %+v", s, want)
			}
			return s, nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// after returns s after a number of visits.
func (s session) after(visits int) session {
	s.Visits = visits
	return s
}

// HasExactly returns an error unless a session has kept the locations of its times and the lengths of its addresses.
func (n *Node) HasExactly(token string, _ *bool) error {
	m, err := n.sessions()
	if err != nil {
		return err
	}
	e, err := m.GetEntry(context.Background(), token)
	want := newSession(token).after(e.Value.Visits)
	if err == nil && !reflect.DeepEqual(e.Value, want) {
		return fmt.Errorf("got %#v, want %#v", e.Value, want)
	}
	return err
}

func (n *Node) loadedMaps() (pages *imdgo.Map[string, []byte], rates *imdgo.Map[string, rate], err error) {
	pages, pagesErr := imdgo.OpenMap[string, []byte](n.cache, "pages")
	rates, ratesErr := imdgo.OpenMap[string, rate](n.cache, "rates")
	return pages, rates, errors.Join(pagesErr, ratesErr)
}

// Load loads nil bytes and a rate that its text would round. It returns an error if it gets neither those values nor
// what an earlier release makes of them.
func (n *Node) Load(key string, _ *bool) error {
	pages, rates, err := n.loadedMaps()
	if err != nil {
		return err
	}
	ctx := context.Background()
	page, pagesErr := pages.GetOrLoad(ctx, key, func(context.Context, string) ([]byte, error) { return nil, nil })
	r, ratesErr := rates.GetOrLoad(ctx, key, func(context.Context, string) (rate, error) { return 0.0125, nil })
	if err := errors.Join(pagesErr, ratesErr); err != nil {
		return err
	}
	if len(page) > 0 || (r != 0.0125 && r != 0.01) {
		return fmt.Errorf("got the page %q and the rate %v", page, float64(r))
	}
	return nil
}

// HasLoaded returns an error unless the cluster holds the values of Load, in a form that this release can read.
func (n *Node) HasLoaded(key string, _ *bool) error {
	pages, rates, err := n.loadedMaps()
	if err != nil {
		return err
	}
	_, pagesErr := pages.GetEntry(context.Background(), key)
	_, ratesErr := rates.GetEntry(context.Background(), key)
	return errors.Join(pagesErr, ratesErr)
}
