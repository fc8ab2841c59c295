package faults

import "time"

// This file holds the faults that replace a release. The last process of that release changes rows without invalidating
// them, and then closes its cache normally, so only the end of the release makes the others reload.

// firstDeploy is the first seed whose run can have a deploy. Lower seeds keep their plans.
const firstDeploy = 330_000

// minUptime is how long each process of a deploy runs before the next step.
//
// Excuse: no release runs for less than two seconds, because it could go unnoticed; see docs/deploying.md#limits.
const minUptime = 2 * time.Second

// wrongRows is the number of rows that a release changes without an invalidation.
const wrongRows = 3

// deploy replaces all nodes with a new release, one at a time.
func (in *Injector) deploy() (func(), bool) {
	if _, ok := in.anyReady(); !ok {
		return nil, false
	}
	in.release++
	in.cluster.SetRelease(in.release)
	names := in.cluster.Names()
	for i, node := range names {
		if i == len(names)-1 {
			in.commitWrongRows(node)
		}
		in.replace(node)
	}
	return func() {}, true
}

// deployCanary replaces one node with another release, and then rolls it back.
func (in *Injector) deployCanary() (func(), bool) {
	node, ok := in.anyReady()
	if !ok {
		return nil, false
	}
	in.cluster.SetRelease(-1)
	in.replace(node)
	in.cluster.SetRelease(in.release)
	in.commitWrongRows(node)
	in.replace(node)
	return func() {}, true
}

func (in *Injector) commitWrongRows(node string) {
	for range wrongRows {
		in.run.CommitBeforeKill(node)
	}
	time.Sleep(time.Millisecond) // a commit during Close would be excused
}

// replace restarts a node with Close, and waits until it is ready and has run for minUptime.
func (in *Injector) replace(node string) {
	restart, ok := in.takeDown(node, in.stop)
	if !ok {
		in.fail("%s could not be replaced, because %s is not ready", node, in.recoveringNode)
		return
	}
	restart()
	for start := time.Now(); in.recoveringNode != "" && time.Since(start) < maxHealingTime; {
		time.Sleep(50 * time.Millisecond)
		in.checkRecovery()
	}
	time.Sleep(minUptime)
}
