package process

import (
	"fmt"
	"os"
)

// MachineTimes holds the time that all CPUs of the machine have spent since it started, in clock ticks.
type MachineTimes struct {
	total, idle int64
	steal       int64 // while the hypervisor ran something else
}

// CurrentMachineTimes returns the machine's times, or zero without /proc.
func CurrentMachineTimes() MachineTimes {
	text, err := os.ReadFile("/proc/stat")
	if err != nil {
		return MachineTimes{}
	}
	return parseMachineTimes(string(text))
}

func parseMachineTimes(stat string) MachineTimes {
	var user, nice, system, idle, iowait, irq, softirq, steal int64
	_, err := fmt.Sscanf(stat, "cpu %d %d %d %d %d %d %d %d", &user, &nice, &system, &idle, &iowait, &irq, &softirq,
		&steal)
	if err != nil {
		return MachineTimes{}
	}
	total := user + nice + system + idle + iowait + irq + softirq + steal
	return MachineTimes{total: total, idle: idle + iowait, steal: steal}
}

// BusySince returns the share of the time since earlier in which the CPUs were busy, or 0 if that is unknown.
func (t MachineTimes) BusySince(earlier MachineTimes) float64 {
	total := t.total - earlier.total
	idle := t.idle - earlier.idle
	return float64(total-idle) / float64(max(total, 1))
}

// StealSince returns the share of the time since earlier that was steal time, or 0 if that is unknown.
func (t MachineTimes) StealSince(earlier MachineTimes) float64 {
	total := t.total - earlier.total
	steal := t.steal - earlier.steal
	return float64(steal) / float64(max(total, 1))
}
