package report

import (
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"
)

// ThisMachine describes the current machine, as far as the information is available.
func ThisMachine() Machine {
	m := Machine{
		CPU:    "unknown CPU",
		Cores:  runtime.NumCPU(),
		System: runtime.GOOS + "/" + runtime.GOARCH,
		Go:     runtime.Version(),
	}
	if cpu := readField("/proc/cpuinfo", "model name"); cpu != "" {
		m.CPU = cpu
	}
	var kilobytes int64
	if _, err := fmt.Sscanf(readField("/proc/meminfo", "MemTotal"), "%d kB", &kilobytes); err == nil {
		m.Memory = kilobytes << 10
	}
	if text, err := os.ReadFile("/proc/sys/kernel/osrelease"); err == nil {
		m.System += ", Linux " + strings.TrimSpace(string(text))
	}
	if text, err := os.ReadFile("/proc/loadavg"); err == nil {
		m.Load = strings.Join(strings.Fields(string(text))[:3], " ")
	}
	return m
}

// readField returns the first value for name in a file of "name: value" lines, or "" if there is none.
func readField(path, name string) string {
	text, err := os.ReadFile(path)
	if err != nil {
		return ""
	}
	for line := range strings.Lines(string(text)) {
		if key, value, ok := strings.Cut(line, ":"); ok && strings.TrimSpace(key) == name {
			return strings.TrimSpace(value)
		}
	}
	return ""
}

func (m Machine) brief() string { return fmt.Sprintf("%s, %d cores", m.CPU, m.Cores) }

// Describe returns a one-line description of the machine.
func (m Machine) Describe() string {
	text := m.brief()
	if m.Memory > 0 {
		text += fmt.Sprintf(", %d GiB", m.Memory>>30)
	}
	text += fmt.Sprintf(", %s, %s", m.System, m.Go)
	if m.Load != "" {
		text += "; initial load average " + m.Load
	}
	return text + m.describeSteal()
}

// describeSteal returns a clause on the steal time, or "" if that is unknown.
func (m Machine) describeSteal() string {
	if m.StealPercent == 0 {
		return ""
	}
	return fmt.Sprintf("; steal time %.1f %%", m.StealPercent)
}

// Module is the key of imdgo's [Revision] in [Report.Versions].
const Module = "github.com/inelpandzic/imdgo"

// Revision returns the Git revision of the imdgo checkout.
func Revision() string {
	out, err := exec.Command("git", "describe", "--always", "--dirty").Output()
	if err != nil {
		return "(unknown)" // not in a checkout
	}
	return strings.TrimSpace(string(out))
}
