package main

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"github.com/inelpandzic/imdgo/internal/manage/openapi"
	"github.com/inelpandzic/imdgo/internal/membership/discovery"
)

// memberList holds the cluster's members. It also provides their display names, which are shortened and
// therefore depend on the whole list.
type memberList struct {
	Members []openapi.Member `json:"members"`
	State   string           `json:"state"` // of the node that responded; empty if it is active
}

func (c *cli) fetchMembers() (all memberList, err error) {
	err = c.fetch("/v1/members", "members", &all)
	return all, err
}

// name returns the display name for a member ID.
func (r memberList) name(id string) string {
	var ids []string
	for _, m := range r.Members {
		ids = append(ids, m.NodeID)
	}
	return discovery.Names(ids)(id)
}

// member returns the member with an ID, or the zero value.
func (r memberList) member(id string) openapi.Member {
	for _, m := range r.Members {
		if m.NodeID == id {
			return m
		}
	}
	return openapi.Member{}
}

// find returns the ID of the member that name identifies.
func (r memberList) find(name string) (string, error) {
	var ids, names []string
	for _, m := range r.Members {
		ids = append(ids, m.NodeID)
		names = append(names, m.Name)
	}
	found := discovery.Find(ids, name)
	if len(found) != 1 {
		return "", &problem{
			Type: typeNotFound,
			Detail: fmt.Sprintf("%.80q matches %d members, but must match exactly one of %s", name, len(found),
				strings.Join(names, ", ")),
		}
	}
	return found[0], nil
}

func (c *cli) verify([]string) error {
	var all struct {
		Replicas []openapi.ReplicaHash `json:"replicas"`
	}
	if err := c.do(request{method: http.MethodPost, path: "/v1/verify", wantField: "replicas"}, &all); err != nil {
		return err
	}
	return c.show(all, func(to printer) {
		to.printf("Verified %d replicas: no differences.\n", len(all.Replicas))
	})
}

// transfer transfers the leadership. Without an argument, the leader chooses its successor.
func (c *cli) transfer(args []string) error {
	id := "~any"
	all, err := c.fetchMembers()
	if err == nil && len(args) == 1 {
		id, err = all.find(args[0])
	}
	if err != nil {
		return err
	}
	return c.finishWrite(c.do(request{method: http.MethodPost, path: memberPath(id) + ":transfer", isWrite: true}, nil))
}

// remove removes a member, and reports the partitions that are lost with it.
func (c *cli) remove(args []string) error {
	all, err := c.fetchMembers()
	if err != nil {
		return err
	}
	id, err := all.find(args[0])
	if err != nil {
		return err
	}
	m := all.member(id)
	if m.Error != "" { // first, in case the response is lost
		c.reportLoss(m)
	}
	err = c.do(request{method: http.MethodDelete, path: memberPath(id), isWrite: true}, nil)
	if m.Error == "" && err == nil { // it had only just stopped
		c.reportLoss(m)
	}
	return c.finishWrite(err)
}

func (c *cli) reportLoss(m openapi.Member) {
	if len(m.LostIfRemoved) > 0 {
		c.stderr.printf("imdgo remove: without %s, these partitions lose their entries: %s\n", m.Name,
			strings.Trim(fmt.Sprint(m.LostIfRemoved), "[]"))
	}
}

func memberPath(id string) string { return "/v1/members/" + url.PathEscape(id) }

// recover recovers the cluster from the member at -addr, whose name the user must pass as a confirmation.
func (c *cli) recover(args []string) error {
	s, all, err := c.fetchCluster()
	if err != nil {
		return err
	}
	if _, err := all.find(s.NodeID); err != nil { // a restarted member may not know any members yet
		all.Members = append(all.Members, openapi.Member{NodeID: s.NodeID})
	}
	if id, _ := all.find(args[0]); id != s.NodeID {
		return usageError{fmt.Errorf("the member at %s is %s, not %.80s", c.addr, all.name(s.NodeID), args[0])}
	}
	header := map[string]string{"X-Imdgo-Confirm": s.NodeID}
	return c.finishWrite(c.do(request{method: http.MethodPost, path: "/v1/recover", header: header, isWrite: true},
		nil))
}
