package process

import (
	"fmt"
	"os"
)

// MachineTimes holds the time that all CPUs of the machine have spent since it started, in clock ticks.
type MachineTimes struct{ busy, idle int64 }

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
	return MachineTimes{busy: user + nice + system + irq + softirq + steal, idle: idle + iowait}
}

// BusySince returns the share of the time since earlier in which the CPUs were busy, or 0 if that is unknown.
func (t MachineTimes) BusySince(earlier MachineTimes) float64 {
	busy := t.busy - earlier.busy
	idle := t.idle - earlier.idle
	return float64(busy) / float64(max(busy+idle, 1))
}
